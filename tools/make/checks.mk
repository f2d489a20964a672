# The parts of `make lint` and `make docs`, and other checks of the sources.

# The fastest checks come first.
.PHONY: lint-quick lint-python lint-python-and-docs lint-rust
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
	@$(STEP) "clippy for the long tests" cargo clippy --quiet $(RUST_TESTS) $(LONG_PROGRAMS) -- -D warnings
	@$(STEP) "rustdoc" env RUSTDOCFLAGS="-D warnings" cargo doc --quiet --workspace --no-deps --locked --features headwater-log/sim

# Looks up the Rust dependencies in the RustSec database of vulnerabilities.
# Not in `make lint`, whose result depends only on the commit.
.PHONY: advisories
advisories: tools
	@cargo deny --locked check advisories

MKDOCS := --config-file tools/docs/mkdocs.yml

.PHONY: docs-serve
# Show the documentation at http://127.0.0.1:8000 and follow your changes.
docs-serve: .venv/docs.stamp
	@NO_MKDOCS_2_WARNING=1 $(VENV)/bin/mkdocs serve $(MKDOCS) --dev-addr 127.0.0.1:8000
