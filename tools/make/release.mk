# The files of a release.

.PHONY: wheel-windows windows-tests windows-compiler
# Build the release wheel for Windows into dist/, on Linux.
wheel-windows: .venv/demo-tools.stamp windows-compiler
	@CARGO_BUILD_TARGET=$(WINDOWS) $(MAKE) licenses
	@$(STEP) "wheel (Windows)" tools/scripts/quietly maturin build --release --locked --target $(WINDOWS) --out dist
# Build the development wheel and the tests of headwater-env into dist/windows-tests/, to run them on Windows.
# The runner of the test program is `cp`, so cargo must get no option that it would pass on, such as `--quiet`.
windows-tests: .venv/demo-tools.stamp windows-compiler
	@rm -rf dist/$@
	@$(STEP) "wheel (Windows)" tools/scripts/quietly maturin build --locked --target $(WINDOWS) --out dist/$@
	@CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER="cp -t $(CURDIR)/dist/$@" tools/scripts/quietly cargo test --locked --package headwater-env --target $(WINDOWS) --test it
	@mv dist/$@/it-*.exe dist/$@/headwater-env-tests.exe
windows-compiler:
	@tools/scripts/need rustup
	@tools/scripts/need-packages x86_64-w64-mingw32-gcc
	@tools/scripts/quietly rustup target add $(WINDOWS)

# Build time grows with the machine code.
# Before you raise a limit, read "Builds" in tools/docs/contributing/performance-notes.md.
CODE_MB_MAX := 44
WHEEL_MB_MAX := 25

.PHONY: release-check
# Build the sdist, a portable wheel, its symbols and the Spark package into dist/, check them, and use the wheel.
# zig links against an old glibc, so the wheel runs on every Linux distribution with glibc since 2014. Building from the
# sdist proves that it is complete.
release-check: .venv/release-tools.stamp licenses
	@rm -rf dist/headwater* dist/symbols
	@$(STEP) "sdist and wheel" tools/scripts/quietly maturin build --profile dist --locked --sdist $(if $(filter Linux,$(shell uname)),--zig --compatibility manylinux2014) --out dist
	@$(STEP) "symbols" tools/scripts/split-symbols dist/headwater-*.whl dist/symbols
	@tools/scripts/wheel-size dist/headwater-*.whl --code-mb-max $(CODE_MB_MAX) --wheel-mb-max $(WHEEL_MB_MAX)
	@$(STEP) "spark package" tools/scripts/quietly $(PY) -m build --outdir dist spark-connector
	@$(STEP) "twine" twine check --strict dist/headwater*
	@$(STEP) "wheel in an empty environment" tools/scripts/try-wheel dist/headwater-*.whl

.PHONY: test-upgrade
# Upgrade a cluster under load from an earlier release to this source tree: OLD_WHEEL=path/to/headwater-….whl.
test-upgrade: .venv/tools.stamp .venv/dev.stamp
	@test -f "$(OLD_WHEEL)" || { echo 'error: set `OLD_WHEEL` to the wheel of an earlier release' >&2; exit 1; }
	@HEADWATER_TEST_OLD_WHEEL="$(OLD_WHEEL)" $(PYTEST) tests/upgrade

.PHONY: freeze-formats
# Save a sample of this version's stored formats in tests/stored_formats, with the wheel of `make release-check`.
RELEASE_WHEEL = $(filter-out %-win_amd64.whl,$(wildcard dist/headwater-*.whl))
freeze-formats: .venv/spark.stamp spark-jars
	@test -f "$(RELEASE_WHEEL)" || { echo 'error: dist/ must have one wheel for this system: run `make release-check` first' >&2; exit 1; }
	@rm -rf .cache/release-wheel
	@$(PIP) --no-deps --target .cache/release-wheel $(RELEASE_WHEEL)
	@PYTHONPATH="$(CURDIR)/.cache/release-wheel:tests" $(PY) -m support.frozen
	@PYTHONPATH="$(CURDIR)/.cache/release-wheel:tests" $(PY) -m support.frozen_exports
	@PYTHONPATH="$(CURDIR)/.cache/release-wheel:tests" $(PY) -m support.frozen_copies
