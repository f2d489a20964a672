# The main tasks of the project; `make` lists them. The files in tools/make/ have the others.
# All of them work with make 3.81 and bash 3.2, which macOS has.
SHELL := /bin/bash
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := help
# Without built-in rules, which make would try for every source file.
.SUFFIXES:
# The interpreter that creates the virtual environment. pyiceberg has no wheel for a later one than `.python-version`
# names, so pip would have to compile it.
PYTHON3 ?= $(notdir $(or $(shell command -v python$$(cat .python-version)),python3))
VENV := .venv
PY := $(VENV)/bin/python
STEP := tools/scripts/step
PIP := tools/scripts/quietly $(VENV)/bin/pip install --no-compile
# Makes the targets that follow at the same time.
TOGETHER := --jobs=4 --silent
# The wheel for `make demo` and `make lab`: `dev` or `release`.
BUILD := dev
# The source files in some folders.
files = $(shell find $(1) -type f ! -name '.*' ! -name '* *' ! -name '*.pyc')
# Stable rustfmt accepts this option on the command line, but not in rustfmt.toml.
RUSTFMT := cargo fmt --all -- --config group_imports=StdExternalCrate

# cargo, maturin and pyo3's build script must use the same interpreter; otherwise each of them triggers a rebuild.
export PYO3_PYTHON := $(CURDIR)/$(PY)
export VIRTUAL_ENV := $(CURDIR)/$(VENV)
export PATH := $(VIRTUAL_ENV)/bin:$(PATH)
# maturin would set this only for its own builds, which would then not share the C code of the others.
export MACOSX_DEPLOYMENT_TARGET ?= 11.0
export CARGO_TERM_COLOR ?= auto
export PIP_DISABLE_PIP_VERSION_CHECK := 1
# Tests start hundreds of interpreters, and each would compile the same modules again.
unexport PYTHONDONTWRITEBYTECODE

include tools/make/setup.mk
include tools/make/suites.mk
include tools/make/checks.mk
include tools/make/release.mk
include tools/make/benchmarks.mk

.PHONY: help demo libraries lab solutions test test-changed test-all test-slow lint fix verify docs wheel bench

help:
	@awk -F':.*## ' '/^[a-z-]+:.*## / {printf "  make %-13s %s\n", $$1, $$2}' Makefile
	@echo 'CONTRIBUTING.md lists the other targets.'

demo: .venv/$(BUILD).stamp ## send 336,776 flights through a broker, and check what comes back
	@$(PY) -m headwater.demo --data .cache/demo
ifeq ($(BUILD),dev)
	@echo 'these rates are those of a development build; `make demo BUILD=release` compiles longer and shows the real speed'
endif

# It keeps the wheel that is installed, whichever build that is.
libraries: $(or $(wildcard $(WHEELS)),.venv/$(BUILD).stamp) .venv/libraries.stamp ## add pandas, SQL, JupyterLab and Spark to .venv
	@echo 'continue with `source .venv/bin/activate`'

lab: .venv/$(BUILD).stamp .venv/libraries.stamp ## open the course in JupyterLab
	@cd notebooks && jupyter lab $(LAB_ARGS)

solutions: libraries ## write the course with solved exercises into solutions/
	@$(PY) notebooks/check.py --solve solutions

test: test-setup ## run the quick tests, which need only Rust, Python and a C compiler
	@$(SUITES) $(QUICK_SUITES) --note '$(NOT_IN_TEST)'

test-changed: | $(PY) ## run the lints and tests that your changes can break
	@$(PY) tools/scripts/test-changed $(or $(SINCE),HEAD) $(if $(LIST),--list)

test-all: external-setup ## add the long tests, and those with Kafka, Spark, a browser and databases
	@$(SUITES) $(OWN_SUITES) $(EXTERNAL_SUITES)

test-slow: external-setup ## run the nightly tests: more faults, versions and platforms
	@$(MAKE) spark-versions store-emulators .cache/newest-postgres.stamp platform-setup
	@$(SUITES) $(SLOW_SUITES) $(VERSION_SUITES) $(PLATFORM_SUITES)

lint: lint-quick ## check format, lints, types, licenses and documentation
	@$(MAKE) $(TOGETHER) lint-rust lint-python-and-docs

fix: tools .venv/dev.stamp ## format, apply lint fixes, and regenerate files
	$(RUSTFMT)
	cargo xtask codegen
	HEADWATER_WRITE_DOCS=1 cargo test $(RUST_TESTS) -q --test it -- the_reference_page_is_current
	PYTHONPATH=tests $(PY) -m support.option_lists
	PYTHONPATH=tests $(PY) -m support.public_api
	ruff check --fix .
	ruff format .

verify: lint ## run lint and test-all; do this before you submit a change
	@$(MAKE) test-all

docs: .venv/docs.stamp ## build the documentation into site/
	@$(STEP) "documentation site" env NO_MKDOCS_2_WARNING=1 tools/scripts/quietly $(VENV)/bin/mkdocs build $(MKDOCS)
	@echo "open site/index.html"

wheel: .venv/demo-tools.stamp licenses ## build the release wheel into dist/
	@rm -f dist/headwater-*.whl
	@$(STEP) "wheel (release)" tools/scripts/quietly maturin build --release --locked --out dist
	@tools/scripts/wheel-size dist/headwater-*.whl

bench: benchmark-$(or $(NAME),list) ## list the benchmarks, or run one: NAME=kafka
