# Headwater: every task of the project. `make` prints this list.
# It works with make 3.81 and bash 3.2, which macOS has.
SHELL := /bin/bash
MAKEFLAGS += --no-print-directory
.DEFAULT_GOAL := help
# Without built-in rules, which make would try for every source file.
.SUFFIXES:
# The interpreter that creates the virtual environment.
PYTHON3 ?= python3
VENV := .venv
PY := $(VENV)/bin/python
STEP := tools/scripts/step
PIP := tools/scripts/quietly $(VENV)/bin/pip install --no-compile
# Makes the targets that follow at the same time.
TOGETHER := --jobs=4 --silent
SEEDS ?= 2000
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

.PHONY: help
help: ## print this list
	@awk -F':.*## ' '/^[a-z-]+:.*## / {printf "  make %-15s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: demo
demo: .venv/$(BUILD).stamp ## send 336,776 flights through an embedded broker and compare the results with the source
	@$(PY) -m headwater.demo --data .cache/demo
ifeq ($(BUILD),dev)
	@echo 'these rates are those of a development build; `make demo BUILD=release` compiles longer and shows the real speed'
endif

# Each target `run-NAME` is a suite. tools/scripts/suites runs them in order and prints a summary.
SUITES := $(PY) tools/scripts/suites
OWN_SUITES := rust rust-docs python stubs
EXTERNAL_SUITES := kafka-messages s3-bucket external network spark notebooks
SLOW_SUITES := fuzz-targets seeds year broken-links slow slow-network slow-spark spark-3.5 spark-4.0.5 spark-4.3.0
SLOW_SUITES += rust-example containers
PLATFORM_SUITES := windows-rust windows windows-spark windows-notebooks macos like-macos aarch64 install
NOT_IN_TEST := `make test-all` adds the tests that need other software: Apache Kafka, the Java and Go clients, kcat, \
Spark, Chromium, PostgreSQL, S3, MQTT, Prometheus, network namespaces, and the notebooks.

.PHONY: test test-all test-slow test-changed test-rust test-python test-external test-platforms test-containers
test: test-setup ## run the tests that need only Rust, Python and a C compiler
	@$(SUITES) $(OWN_SUITES) --note '$(NOT_IN_TEST)'
test-all: external-setup ## also test with other software: Kafka, Spark, Go, a browser, databases, the notebooks
	@$(SUITES) $(OWN_SUITES) $(EXTERNAL_SUITES)
test-slow: external-setup ## the other tests: long fault runs, more seeds, more Spark versions, other platforms
	@$(MAKE) spark-versions store-emulators platform-setup
	@$(SUITES) $(SLOW_SUITES) $(VERSION_SUITES) $(PLATFORM_SUITES)
test-changed: | $(PY) ## the lints and tests that uncommitted changes can break, or all changes since a commit: SINCE=main
	@$(PY) tools/scripts/test-changed $(or $(SINCE),HEAD) $(if $(LIST),--list)
test-rust: .venv/tools.stamp build-rust-tests ## the Rust tests of `make test`, or those of a nextest filter: ONLY='package(headwater-log)'
	@$(SUITES) rust
test-python: .venv/tools.stamp .venv/dev.stamp ## the Python tests of `make test`, or those of a pytest expression: ONLY=streams
	@$(SUITES) python
test-external: external-setup ## only what `make test-all` adds to `make test`
	@$(SUITES) $(EXTERNAL_SUITES)
test-platforms: platform-setup ## the part of `make test-slow` for Windows, macOS, Linux on Arm and `pip install`
	@$(SUITES) $(PLATFORM_SUITES)
test-containers: .venv/tools.stamp .venv/dev.stamp ## the part of `make test-slow` for the image and the Helm chart, as root: ONLY=chart
	@$(SUITES) containers

# For tools/scripts/test-changed: sets up only what the suites in NAMES need, and runs them.
.PHONY: test-suites
test-suites: .venv/tools.stamp
	$(if $(filter $(EXTERNAL_SUITES),$(NAMES)),@$(MAKE) $(TOGETHER) external-programs)
	$(if $(filter rust,$(NAMES)),@$(MAKE) --silent build-rust-tests)
	$(if $(filter-out rust rust-docs,$(NAMES)),@$(MAKE) --silent .venv/dev.stamp)
	@$(SUITES) $(NAMES)

# Downloads run beside the compiler, but tests never do: it would slow down servers that have real timeouts. The wheel
# comes last, because two processes must not install packages at the same time.
.PHONY: test-setup external-setup external-programs platform-setup container-setup build-rust-tests
test-setup: | $(PY)
	@$(MAKE) $(TOGETHER) build-rust-tests .venv/tools.stamp
	@$(MAKE) --silent .venv/dev.stamp
external-setup: | $(PY)
	@tools/scripts/need java mvn go npm micromamba
	@$(MAKE) $(TOGETHER) build-rust-tests external-programs
	@$(MAKE) --silent .venv/dev.stamp
external-programs: .venv/spark.stamp go-clients programs .cache/axe.min.js s3-server spark-jars
platform-setup: .venv/tools.stamp .venv/release-tools.stamp .venv/dev.stamp .cache/aarch64.stamp .cache/wine.stamp
	@tools/scripts/need rustup
	@tools/scripts/need-packages qemu-aarch64
	@tools/scripts/quietly rustup target add aarch64-apple-darwin aarch64-unknown-linux-gnu
container-setup: .cache/kubernetes.stamp .cache/testcontainers.stamp .venv/containers.stamp
	@tools/scripts/need-packages podman crun mmdebstrap ip iptables curl openssl
build-rust-tests: | $(PY)
	@$(STEP) "build of the rust tests" tools/scripts/quietly cargo test $(RUST_TESTS) --no-run

RUST_TESTS := --locked --workspace
# Some tests wait for a server or for the disk, so one more runs at a time than the machine has cores.
NEXTEST := cargo nextest run $(RUST_TESTS) --test-threads $$(($$(getconf _NPROCESSORS_ONLN) + 1))
# tools/scripts/suites reads the counts from this report; .config/nextest.toml names the same file.
REPORT := --junitxml .cache/reports/default/junit.xml
PYTEST := env PYTHONHASHSEED=0 $(PY) -m pytest $(REPORT)
# Most tests wait more than they compute, so more files run at a time than a small machine has cores.
WORKERS ?= 7
MOST_TESTS := tests --ignore tests/containers --ignore tests/network --ignore tests/spark --dist loadfile \
--ignore tests/platforms/test_aarch64.py --ignore tests/platforms/test_install.py
SPARK_TESTS := tests/spark --timeout 300 --dist loadfile --numprocesses 2

.PHONY: $(addprefix run-,$(OWN_SUITES) $(EXTERNAL_SUITES) $(SLOW_SUITES) $(PLATFORM_SUITES))
run-rust:
	@tools/scripts/with-server $(NEXTEST) $(if $(CRATES),--filterset '$(CRATES)' --no-tests pass)$(if $(ONLY), --filterset '$(ONLY)')
run-rust-docs:
	@tools/scripts/quietly cargo test $(RUST_TESTS) --doc
run-python:
	@$(PYTEST) $(MOST_TESTS) --numprocesses $(WORKERS) -m "not slow and not external" -k '$(ONLY)'
run-stubs:
	@$(PY) -m mypy.stubtest headwater --mypy-config-file python/stubtest.ini --allowlist python/stubtest-allow.txt

run-kafka-messages:
	@HEADWATER_KAFKA_CLIENTS_JAR=$$(ls "$$PWD"/.cache/apache-kafka/lib/kafka-clients-*.jar) $(NEXTEST) --run-ignored only the_schema_matches_kafka
run-s3-bucket:
	@PYTHONPATH=tests $(PY) -m support.with_s3 $(NEXTEST) --run-ignored only s3_conforms
run-external:
	@$(PYTEST) $(MOST_TESTS) --numprocesses 4 -m "not slow and external"
run-network:
	@tools/scripts/network-tests $(REPORT) -m "not slow"
run-spark:
	@$(PYTEST) $(SPARK_TESTS) -m "not slow"
run-notebooks:
	@$(PY) notebooks/check.py

# The fuzz targets are a separate workspace, which no other check compiles.
run-fuzz-targets:
	@RUSTFLAGS="--cfg fuzzing" cargo check --quiet --locked --manifest-path tools/fuzz/Cargo.toml
# More seeds than those of `make test`, without another build. `make sim` is faster for hundreds of seeds.
run-seeds:
	@HEADWATER_SEEDS=1..25 $(NEXTEST) --filterset 'binary(chaos) | test(acknowledged_changes_survive) | (package(headwater-copier) & test(recovery::))'
run-year:
	@$(NEXTEST) --run-ignored only nothing_grows_in_a_year
run-broken-links:
	@$(NEXTEST) --run-ignored only writes_return_after_every_fault
run-slow:
	@$(PYTEST) $(MOST_TESTS) --numprocesses 3 -m slow
run-slow-network:
	@tools/scripts/network-tests $(REPORT) -m slow
run-containers:
	@tools/scripts/container-tests $(REPORT) -k '$(ONLY)'
# A separate workspace, because its client would change the features of our dependencies. Like a user's project, it has
# neither our compiler flags nor our patches.
run-rust-example:
	@cp Cargo.lock examples/rust/
	@RUSTFLAGS= CARGO_PROFILE_DEV_DEBUG=false tools/scripts/quietly cargo test --manifest-path examples/rust/Cargo.toml
run-slow-spark:
	@$(PYTEST) $(SPARK_TESTS) -m slow
run-spark-3.5:
	@tests/spark/spark.sh pytest 3.5.7 $(REPORT) tests/spark/test_spark_3.py --timeout 300
run-spark-4.0.5 run-spark-4.3.0: run-spark-%:
	@tests/spark/spark.sh pytest $* $(REPORT) tests/spark --timeout 300 -m every_spark

WINDOWS := x86_64-pc-windows-gnu
WINE := tools/scripts/wine
# The tests of the features that work on all systems.
PORTABLE_TESTS := @tests/platforms/portable.txt -m "not slow and not external" -k '$(ONLY)' --dist loadfile
# The tests read and write UTF-8. test_command.py and the notebooks use the default of Windows.
WINE_PYTEST := env PYTHONUTF8=1 $(WINE) python -m pytest $(REPORT)
run-windows-rust:
	@cargo clippy --quiet --locked --package headwater-python --target $(WINDOWS) -- -D warnings
	@CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER="$(CURDIR)/$(WINE) run" cargo test --quiet --locked --package headwater-env --target $(WINDOWS) --test it
run-windows: .cache/wine-wheel.stamp
	@$(WINE_PYTEST) $(PORTABLE_TESTS) --numprocesses 3
run-windows-spark: .cache/wine-wheel.stamp
	@$(WINE_PYTEST) tests/platforms/test_spark_batches.py
# Spark takes seconds to start each worker under wine, so this leaves out its notebooks.
run-windows-notebooks: .cache/wine-wheel.stamp
	@$(WINE) python notebooks/check.py $(or $(NOTEBOOKS),01 02 03 06 07 09 10 11 12)
run-like-macos:
	@tools/scripts/like-macos $(PYTEST) $(PORTABLE_TESTS) --numprocesses 4
# zig compiles the C code of the dependencies. Linking would need Apple's SDK.
run-macos:
	@cargo-zigbuild clippy --quiet --locked --workspace --all-targets --target aarch64-apple-darwin -- -D warnings
run-aarch64:
	@rm -rf .cache/aarch64/wheels
	@tools/scripts/quietly maturin build --locked --zig --target aarch64-unknown-linux-gnu --compatibility manylinux2014 --out .cache/aarch64/wheels
	@$(PYTEST) tests/platforms/test_aarch64.py
run-install:
	@$(PYTEST) tests/platforms/test_install.py

# These tests use the clients and the library of every extra. Streams need a newer Polars than the other features.
VERSION_TESTS := $(addprefix tests/clients/test_,produce_consume.py aio.py topic.py) tests/sql \
$(addprefix tests/tables/test_,arrow.py current_state.py send_arrow.py) \
$(addprefix tests/tables/test_round_trips.py::test_,every_reader_returns_what_was_sent a_frame_that_was_read_can_be_sent) \
$(addprefix tests/lake/test_,parquet.py lake_current_state.py lake_scan.py lake_tables.py) \
tests/connect/test_files_and_mqtt.py tests/connect/test_postgres_source.py::test_values_are_exact_or_reported
STREAM_TESTS := tests/formats $(addprefix tests/streams/test_,groups.py keys.py operators.py records.py table_joins.py)
KERNEL_TESTS := $(addprefix tests/notebooks/test_views.py::test_,a_view_follows_its_topic_until_its_cell_runs_again \
a_replay_feeds_a_query_and_a_chart)
OLD_SPARK_TESTS := tests/spark/test_round_trips.py \
$(addprefix tests/spark/test_source_typed.py::test_,every_simple_type_of_spark inference_matches_read_json a_stream_of_typed_columns)
VERSION_SUITES := oldest-python oldest-streams newest-python
TEST_VERSION := $(PY) tools/scripts/test-python-version
VERSION_OPTIONS := $(REPORT) -m "not slow" --numprocesses 2 --dist loadfile
DEV_WHEEL = "$(or $(CARGO_TARGET_DIR),target)"/wheels/dev/headwater-*.whl

.PHONY: test-versions $(addprefix run-,$(VERSION_SUITES))
test-versions: .venv/dev.stamp programs s3-server ## the part of `make test-slow` for the oldest and the newest Python and libraries
	@$(SUITES) $(VERSION_SUITES)
run-oldest-python:
	@$(TEST_VERSION) --spark oldest $(DEV_WHEEL) $(VERSION_OPTIONS) $(VERSION_TESTS) $(KERNEL_TESTS) $(OLD_SPARK_TESTS)
run-oldest-streams:
	@$(TEST_VERSION) --extra streams oldest $(DEV_WHEEL) $(VERSION_OPTIONS) $(STREAM_TESTS)
run-newest-python:
	@$(TEST_VERSION) newest $(DEV_WHEEL) $(VERSION_OPTIONS) $(VERSION_TESTS) $(STREAM_TESTS)

.PHONY: notebooks
notebooks: .venv/dev.stamp .venv/spark.stamp kafka-jars ## check and run the notebooks of the course, with their solutions
	@$(PY) notebooks/check.py $(NOTEBOOKS)

.PHONY: lab
lab: .venv/$(BUILD).stamp .venv/spark.stamp ## open the course in JupyterLab
	@cd notebooks && jupyter lab $(LAB_ARGS)

.PHONY: verify
verify: lint ## `make lint` and `make test-all`: run this before you submit a change
	@$(MAKE) test-all

# The fastest checks come first.
.PHONY: lint lint-quick lint-python lint-python-and-docs lint-rust
lint: lint-quick ## check format, lints, workflows, generated code, licenses, types and documentation, without changing files
	@$(MAKE) $(TOGETHER) lint-rust lint-python-and-docs
lint-quick: tools .cache/actionlint
	@$(STEP) "rustfmt" $(RUSTFMT) --check
	@$(STEP) "ruff format" ruff format --check .
	@$(STEP) "ruff" ruff check .
	@$(STEP) "actionlint" .cache/actionlint
	@$(STEP) "python layers" env PYTHONPATH=python tools/scripts/quietly lint-imports --no-cache
	@$(STEP) "xtask tidy" cargo xtask tidy
	@$(STEP) "xtask layers" cargo xtask layers
	@$(STEP) "xtask features" cargo xtask features
	@$(STEP) "xtask codegen" cargo xtask codegen --check
	@$(STEP) "cargo deny" cargo deny --locked check bans licenses sources
	@$(STEP) "license texts" tools/scripts/quietly $(PY) -X utf8 tools/scripts/third_party_licenses.py
lint-python: .venv/spark.stamp
	@$(STEP) "mypy" mypy
# One after the other, because both install packages.
lint-python-and-docs: lint-python
	@$(MAKE) docs
lint-rust:
	@$(STEP) "clippy" cargo clippy --quiet --workspace --all-targets --locked -- -D warnings
	@$(STEP) "rustdoc" env RUSTDOCFLAGS="-D warnings" cargo doc --quiet --workspace --no-deps --locked --features headwater-log/sim

# Not in `make lint`, whose result depends only on the commit.
.PHONY: advisories
advisories: tools ## look up the Rust dependencies in the RustSec database of vulnerabilities
	@cargo deny --locked check advisories

.PHONY: freeze-formats
freeze-formats: .venv/dev.stamp .venv/spark.stamp spark-jars ## save a sample of this version's stored formats in tests/formats/data
	@PYTHONPATH=tests $(PY) -m support.frozen

.PHONY: fix
fix: tools .venv/dev.stamp ## format, apply lint fixes, regenerate committed files
	$(RUSTFMT)
	cargo xtask codegen
	HEADWATER_WRITE_DOCS=1 cargo test $(RUST_TESTS) -q --test it -- the_reference_page_is_current
	PYTHONPATH=tests $(PY) -m support.public_api
	ruff check --fix .
	ruff format .

.PHONY: record
record: .venv/tools.stamp .venv/dev.stamp ## save what kafka-python returns for tests/support/kafka_python_examples, for `make test`
	@cd tests && python -m support.kafka_python_examples $(EXAMPLES)

MKDOCS := --config-file tools/docs/mkdocs.yml

.PHONY: docs docs-serve
docs: .venv/docs.stamp ## build the documentation site into site/; broken links are errors
	@$(STEP) "documentation site" env NO_MKDOCS_2_WARNING=1 tools/scripts/quietly $(VENV)/bin/mkdocs build $(MKDOCS)
	@echo "open site/index.html"
docs-serve: .venv/docs.stamp ## show the documentation at http://127.0.0.1:8000 and follow your changes
	@NO_MKDOCS_2_WARNING=1 $(VENV)/bin/mkdocs serve $(MKDOCS) --dev-addr 127.0.0.1:8000

.PHONY: wheel
wheel: .venv/demo-tools.stamp licenses ## build the release wheel into dist/, and print its size
	@rm -f dist/headwater-*.whl
	@$(STEP) "wheel (release)" tools/scripts/quietly maturin build --release --locked --out dist
	@tools/scripts/wheel-size dist/headwater-*.whl

.PHONY: wheel-windows windows-compiler
wheel-windows: .venv/demo-tools.stamp windows-compiler ## build the release wheel for Windows into dist/, on Linux
	@CARGO_BUILD_TARGET=$(WINDOWS) $(MAKE) licenses
	@$(STEP) "wheel (Windows)" tools/scripts/quietly maturin build --release --locked --target $(WINDOWS) --out dist
windows-compiler:
	@tools/scripts/need rustup
	@tools/scripts/need-packages x86_64-w64-mingw32-gcc
	@tools/scripts/quietly rustup target add $(WINDOWS)

# Build time grows with the machine code. Before you raise a limit, read "Builds" in docs/performance-notes.md.
CODE_MB_MAX := 44
WHEEL_MB_MAX := 25

# zig links against an old glibc, so the wheel runs on every Linux distribution with glibc since 2014. Building from the sdist
# proves that it is complete.
.PHONY: release-check
release-check: .venv/release-tools.stamp licenses ## build the sdist, a portable wheel, its symbols and the Spark package into dist/, check them, and use the wheel
	@rm -rf dist/headwater* dist/symbols
	@$(STEP) "sdist and wheel" tools/scripts/quietly maturin build --profile dist --locked --sdist $(if $(filter Linux,$(shell uname)),--zig --compatibility manylinux2014) --out dist
	@$(STEP) "symbols" tools/scripts/split-symbols dist/headwater-*.whl dist/symbols
	@tools/scripts/wheel-size dist/headwater-*.whl --code-mb-max $(CODE_MB_MAX) --wheel-mb-max $(WHEEL_MB_MAX)
	@$(STEP) "spark package" tools/scripts/quietly $(PY) -m build --outdir dist spark-connector
	@$(STEP) "twine" twine check --strict dist/headwater*
	@$(STEP) "wheel in an empty environment" tools/scripts/try-wheel dist/headwater-*.whl

.PHONY: bench
bench: .venv/release.stamp ## compare the Python client and the decoders with other libraries
	@$(PY) tools/benches/compare_python_clients.py $(BENCH_ARGS)
	@$(PY) tools/benches/decoding.py

.PHONY: bench-tables
bench-tables: .venv/release.stamp .venv/benches.stamp ## compare SQL, scans and exports of a topic with DuckDB and other decoders
	@$(PY) tools/benches/tables.py $(BENCH_ARGS)
	@$(PY) tools/benches/tables.py --untidy $(BENCH_ARGS)
	@$(PY) tools/benches/tables.py --questions $(BENCH_ARGS)
	@$(PY) tools/benches/tables.py --send $(BENCH_ARGS)
	@$(PY) tools/benches/binary_formats.py $(BENCH_ARGS)
	@$(PY) tools/benches/tpch_json.py

.PHONY: bench-changes
bench-changes: .venv/release.stamp ## measure an export of the current state and a join of tables under random changes
	@$(PY) tools/benches/current_tables.py $(BENCH_ARGS)

.PHONY: bench-report
bench-report: .venv/release.stamp .venv/benches.stamp .venv/spark.stamp kafka-jars spark-jars ## measure docs/performance.md and the README's chart on one release build
	@$(STEP) "headwater and load generator (release)" cargo build --release --locked -p headwater-cli -p headwater-bench
	@$(PY) tools/benches/report.py $(BENCH_ARGS)

.PHONY: bench-builds
bench-builds: .venv/release.stamp ## compare the speed of the current sources with another wheel: BASELINE=FILE
	@test -f "$(BASELINE)" || { echo 'error: name a wheel to compare with: `make bench-builds BASELINE=FILE`' >&2; exit 1; }
	@$(STEP) "load generator (release)" cargo build --release --locked -p headwater-bench
	@$(PY) tools/benches/compare_builds.py "$(BASELINE)" "$(or $(CARGO_TARGET_DIR),target)"/wheels/release/headwater-*.whl $(BENCH_ARGS)

.PHONY: bench-kafka
bench-kafka: .venv/tools.stamp kafka-jars ## compare servers and clusters with Apache Kafka, using Kafka's tools
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/compare_apache_kafka.py $(BENCH_ARGS)
ifeq ($(findstring --tls,$(BENCH_ARGS)),)
	@$(PY) tools/benches/compare_apache_kafka.py --tls $(BENCH_ARGS)
	@$(PY) tools/benches/compare_apache_kafka.py --nodes 3 $(BENCH_ARGS)
	$(if $(findstring --only,$(BENCH_ARGS)),,@$(PY) tools/benches/compare_mirror_maker.py $(filter --quick,$(BENCH_ARGS)))
	@$(MAKE) --no-print-directory bench-backup BENCH_ARGS=
endif

.PHONY: bench-backup
bench-backup: .venv/release.stamp ## compare a backup and a restore with cp and sync; part of bench-kafka
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/backup.py $(BENCH_ARGS)

.PHONY: bench-mirror
bench-mirror: .venv/tools.stamp kafka-jars ## compare a mirror with MirrorMaker 2; part of bench-kafka
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/compare_mirror_maker.py $(BENCH_ARGS)

.PHONY: bench-latency
bench-latency: .venv/tools.stamp kafka-jars ## compare the latency of small records beside other work with Apache Kafka
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/latency.py $(BENCH_ARGS)

.PHONY: bench-load
bench-load: .venv/tools.stamp kafka-jars ## compare one server with Apache Kafka and the disk, using a load generator
	@$(STEP) "headwater and load generator (release)" cargo build --release --locked -p headwater-cli -p headwater-bench
	@$(PY) tools/benches/produce_load.py $(BENCH_ARGS)

.PHONY: bench-spark
bench-spark: .venv/release.stamp .venv/spark.stamp kafka-jars spark-jars ## compare the Spark connector with spark-sql-kafka, Parquet and in-memory batches
	@$(PY) tools/benches/spark.py $(BENCH_ARGS)

# A failure prints its seed; SEEDS=17..18 repeats seed 17 of the same commit.
SIM := HEADWATER_SEEDS=$(SEEDS) cargo test --locked --profile sim
FAILED_AT := { echo "failed at commit $$(git describe --always --dirty)" >&2; exit 1; }

.PHONY: sim sim-parts
sim: ## test whole clusters under simulated faults, with SEEDS=n seeds
	@$(SIM) -p headwater-broker --test chaos -- --nocapture || $(FAILED_AT)
sim-parts: ## the same for the log, the controller, mirrors and a single node
	@$(SIM) -p headwater-log -p headwater-controller -p headwater-broker -p headwater-copier --test it -- invariants:: crash:: any_faults simulated:: mirrors:: an_exact_copy || $(FAILED_AT)

.PHONY: fuzz
fuzz: ## fuzz all decoders, for SECONDS=n each
	@tools/scripts/fuzz $(or $(SECONDS),60) $(TARGETS)

.PHONY: tools kafka-jars spark-jars spark-versions go-clients s3-server store-emulators programs crates licenses
tools: .venv/tools.stamp
kafka-jars: .cache/kafka-jars.stamp
spark-jars: .cache/spark-jars.stamp
spark-versions: .venv/pip.stamp
	@$(STEP) "other Spark versions" tests/spark/spark.sh versions
go-clients: .cache/go-clients
s3-server: .cache/minio.stamp
store-emulators: .cache/store-emulators.stamp
	@tools/scripts/need-packages fusermount3 mkfs.exfat mount.exfat-fuse
programs:
	@tools/scripts/need-packages kcat curl openssl nft chromium prometheus promtool initdb mosquitto
crates: | $(PY)
	@$(STEP) "rust crates" tools/scripts/quietly cargo fetch --locked --target host-tuple
licenses: | $(PY)
	@$(PY) -X utf8 tools/scripts/third_party_licenses.py > LICENSE-THIRD-PARTY

$(PY):
	@PYTHON3=$(PYTHON3) tools/scripts/need python3 cargo cc
	@$(PYTHON3) -m venv $(VENV) || { rm -rf $(VENV); exit 1; }

# Dependency groups need pip 25.1 or later.
.venv/pip.stamp: | $(PY)
	@$(PIP) pip==26.3.1
	@touch $@

# The crates of the build that follows are downloaded at the same time.
.venv/demo-tools.stamp: pyproject.toml | $(PY)
	@$(MAKE) $(TOGETHER) demo-packages crates
	@touch $@
.PHONY: demo-packages
demo-packages: .venv/pip.stamp
	@$(STEP) "python packages" $(PIP) --no-deps --group demo

.venv/tools.stamp: pyproject.toml .venv/pip.stamp
	@$(STEP) "python tools" $(PIP) --group dev
	@touch $@ .venv/demo-tools.stamp

.venv/benches.stamp: pyproject.toml | .venv/tools.stamp
	@$(STEP) "pyruhvro and ptars" $(PIP) --group benches
	@touch $@

.venv/release-tools.stamp: .venv/demo-tools.stamp
	@$(STEP) "release tools" $(PIP) --group release
	@touch $@

.venv/containers.stamp: pyproject.toml .venv/pip.stamp
	@$(STEP) "Testcontainers for Python" $(PIP) --group containers
	@touch $@

.venv/docs.stamp: pyproject.toml .venv/pip.stamp
	@$(STEP) "mkdocs" $(PIP) --group docs
	@touch $@

.venv/spark.stamp: .venv/tools.stamp $(call files,spark-connector)
	@$(STEP) "spark and jupyter" $(PIP) --group spark --group notebooks
	@$(STEP) "spark connector" $(PIP) --force-reinstall --no-deps ./spark-connector
	@touch $@

# Only one wheel is installed at a time: `release` for benchmarks, and `dev` for everything else. The names are
# cargo profiles. Each wheel depends on all source files, and cargo rebuilds only the changed crates.
SOURCES := $(call files,rust python) Cargo.lock Cargo.toml pyproject.toml
WHEELS := .venv/dev.stamp .venv/release.stamp

.venv/release.stamp: | .venv/tools.stamp
.venv/dev.stamp: | .venv/demo-tools.stamp
$(WHEELS): .venv/%.stamp: $(SOURCES)
	@$(STEP) "wheel ($*)" tools/scripts/install-wheel --profile $*
	@rm -f $(WHEELS)
	@touch $@

# After Kafka's JARs, because two Maven processes can damage their local repository.
.cache/spark-jars.stamp: tests/spark/pom.xml tests/spark/spark.sh | .cache/kafka-jars.stamp
	@$(STEP) "spark-sql-kafka jars" tests/spark/spark.sh jars
	@touch $@

# Without optimisations, which only make the build slower.
.cache/go-clients: $(wildcard tests/support/programs/go/*)
	@tools/scripts/need go
	@$(STEP) "franz-go and sarama" tools/scripts/quietly env CGO_ENABLED=0 go build -C tests/support/programs/go -buildvcs=false -gcflags='all=-N -l' -ldflags=-s -o "$(CURDIR)/$@"
	@touch $@

.cache/actionlint:
	@tools/scripts/need go
	@$(STEP) "build of actionlint" tools/scripts/quietly env CGO_ENABLED=0 GOBIN="$(CURDIR)/.cache" go install -gcflags='all=-N -l' github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

.cache/minio.stamp:
	@tools/scripts/need micromamba
	@$(STEP) "MinIO" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/minio" --override-channels --channel conda-forge minio-server=2025.01.20.14.49.07
	@touch $@

.cache/store-emulators.stamp:
	@tools/scripts/need micromamba
	@tools/scripts/need npm
	@$(STEP) "Azurite" tools/scripts/quietly npm install --prefix .cache/azurite --no-audit --no-fund --ignore-scripts azurite@3.35.0
	@$(STEP) "rclone" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/rclone" --override-channels --channel conda-forge rclone=1.73.3
	@touch $@

.cache/kubernetes.stamp:
	@tools/scripts/need micromamba
	@$(STEP) "Helm and Kubernetes" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/kubernetes" --override-channels --channel conda-forge kubernetes-helm=4.2.0 kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16
	@touch $@

.cache/testcontainers.stamp: $(call files,tests/containers/modules)
	@tools/scripts/need java mvn go
	@rm -rf .cache/testcontainers
	@$(STEP) "Testcontainers for Java" tools/scripts/quietly mvn -q -B -f tests/containers/modules/pom.xml dependency:copy-dependencies -DoutputDirectory="$(CURDIR)/.cache/testcontainers/jars"
	@$(STEP) "Testcontainers for Go" tools/scripts/quietly env CGO_ENABLED=0 go build -C tests/containers/modules -buildvcs=false -gcflags='all=-N -l' -ldflags=-s -o "$(CURDIR)/.cache/testcontainers/start"
	@touch $@

.cache/wine.stamp: pyproject.toml | .venv/release-tools.stamp windows-compiler
	@tools/scripts/need micromamba
	@tools/scripts/need-packages wine
	@$(STEP) "wine, with Python and Java" tools/scripts/quietly $(WINE) setup
	@touch $@

.cache/wine-wheel.stamp: .cache/wine.stamp $(SOURCES) $(call files,spark-connector)
	@rm -rf .cache/wine-wheel
	@$(STEP) "wheel (Windows)" tools/scripts/quietly maturin build --locked --target $(WINDOWS) --out .cache/wine-wheel --compression-method stored
	@tools/scripts/quietly $(WINE) install .cache/wine-wheel/*.whl
	@touch $@

# Python and glibc for Linux on Arm, which QEMU runs.
.cache/aarch64.stamp:
	@tools/scripts/need micromamba
	@$(STEP) "Python for aarch64" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/aarch64" --platform linux-aarch64 --no-pyc --override-channels --channel conda-forge python=3.11 sysroot_linux-aarch64
	@touch $@

# Checks the accessibility of the console.
.cache/axe.min.js:
	@tools/scripts/need npm
	@$(STEP) "axe-core" tools/scripts/quietly npm install --prefix .cache/npm --no-save --ignore-scripts axe-core@4.14.1
	@cp .cache/npm/node_modules/axe-core/axe.min.js $@

.cache/kafka-jars.stamp: tests/support/apache_kafka/pom.xml tests/support/apache_kafka/kafka.sh
	@tools/scripts/need java mvn
	@$(STEP) "kafka jars" tests/support/apache_kafka/kafka.sh fetch
	@touch $@
