# The test suites, and the targets that run some of them.

# Each target `run-NAME` is a suite. tools/scripts/suites runs them in order and prints a summary.
SUITES := $(PY) tools/scripts/suites
OWN_SUITES := rust rust-clusters rust-docs python stubs
# The same tests in two parts.
QUICK_SUITES := quick-rust rust-docs quick-python stubs
LONG_SUITES := long-rust rust-clusters long-python
EXTERNAL_SUITES := kafka-messages s3-bucket external network spark notebooks
SLOW_SUITES := fuzz-targets seeds year broken-links slow slow-network slow-spark spark-3.5 spark-4.0
SLOW_SUITES += sail rust-example containers
PLATFORM_SUITES := windows-rust windows windows-spark windows-notebooks macos like-macos aarch64 install
NOT_IN_TEST := `make test-all` adds the long tests, and those that need other software: Apache Kafka, the Java and Go \
clients, kcat, Spark, Chromium, PostgreSQL, S3, MQTT, Prometheus, network namespaces, and the notebooks.

.PHONY: test-rust test-python test-long test-external test-platforms test-containers
# The quick and the long Rust tests, or those of a nextest filter: ONLY='package(headwater-log)'.
test-rust: .venv/tools.stamp build-rust-tests
	@$(SUITES) rust rust-clusters
# The quick and the long Python tests, or those of a pytest expression: ONLY=streams.
test-python: .venv/tools.stamp .venv/dev.stamp
	@$(SUITES) python
# The two parts that `make test-all` adds to `make test`.
test-long: test-setup
	@$(MAKE) --silent build-rust-tests
	@$(SUITES) $(LONG_SUITES)
test-external: external-setup
	@$(SUITES) $(EXTERNAL_SUITES)
# The part of `make test-slow` for Windows, macOS, Linux on Arm and `pip install`.
test-platforms: platform-setup
	@$(SUITES) $(PLATFORM_SUITES)
# The part of `make test-slow` for the image and the Helm chart, as root: ONLY=chart.
test-containers: .venv/tools.stamp .venv/dev.stamp
	@$(SUITES) containers

# For tools/scripts/test-changed: sets up only what the suites in NAMES need, and runs them.
.PHONY: test-suites
test-suites: .venv/tools.stamp
	$(if $(filter $(EXTERNAL_SUITES),$(NAMES)),@$(MAKE) $(TOGETHER) external-programs)
	$(if $(filter rust,$(NAMES)),@$(MAKE) --silent build-rust-tests)
	$(if $(filter-out rust rust-clusters rust-docs,$(NAMES)),@$(MAKE) --silent .venv/dev.stamp)
	@$(SUITES) $(NAMES)

RUST_TESTS := --locked --workspace
# Programs that only have long tests. They have `test = false`, so cargo builds them only if they are named, and not
# together with `--tests` or `--all-targets`.
LONG_PROGRAMS := --test chaos --test long
# Some tests wait for a server or for the disk, so one more runs at a time than the machine has cores.
NEXTEST := cargo nextest run $(RUST_TESTS) --test-threads $$(($$(getconf _NPROCESSORS_ONLN) + 1))
# tools/scripts/suites reads the counts from this report; .config/nextest.toml names the same file.
REPORT := --junitxml .cache/reports/default/junit.xml
PYTEST := env PYTHONHASHSEED=0 $(PY) -m pytest $(REPORT)
# Most tests wait more than they compute, so more files run at a time than a small machine has cores.
WORKERS ?= 7
MOST_TESTS := tests --ignore tests/containers --ignore tests/network --ignore tests/spark --dist loadfile \
--ignore tests/platforms/test_aarch64.py --ignore tests/platforms/test_install.py --ignore tests/upgrade
# Rust has no markers, so a test is long if it is in one of those programs, or in a module named `long`.
LONG_MODULES := test(/(^|::)long::/)
SPARK_TESTS := tests/spark --timeout 300 --dist loadfile --numprocesses 2

.PHONY: $(addprefix run-,$(OWN_SUITES) $(QUICK_SUITES) $(LONG_SUITES) $(EXTERNAL_SUITES) $(SLOW_SUITES) $(PLATFORM_SUITES))
run-rust:
	@tools/scripts/with-server $(NEXTEST) $(if $(CRATES),--filterset '$(CRATES)' --no-tests pass)$(if $(ONLY), --filterset '$(ONLY)' --no-tests warn)
run-rust-clusters:
	@$(NEXTEST) $(LONG_PROGRAMS)$(if $(ONLY), --filterset '$(ONLY)' --no-tests pass)
run-quick-rust:
	@tools/scripts/with-server $(NEXTEST) --filterset 'not ($(LONG_MODULES))'
run-long-rust:
	@tools/scripts/with-server $(NEXTEST) --filterset '$(LONG_MODULES)'
run-rust-docs:
	@tools/scripts/quietly cargo test $(RUST_TESTS) --doc
run-python:
	@$(PYTEST) $(MOST_TESTS) --numprocesses $(WORKERS) -m "not slow and not external" -k '$(ONLY)'
run-quick-python:
	@$(PYTEST) $(MOST_TESTS) --numprocesses $(WORKERS) -m "not slow and not external and not long"
run-long-python:
	@$(PYTEST) $(MOST_TESTS) --numprocesses $(WORKERS) -m "not slow and not external and long"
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
	@HEADWATER_SEEDS=1..25 $(NEXTEST) --test chaos --test it --filterset 'binary(chaos) | test(acknowledged_changes_survive) | (package(headwater-copier) & test(recovery::))'
run-year:
	@$(NEXTEST) --test long --test it --run-ignored only nothing_grows_in_a_year
run-broken-links:
	@$(NEXTEST) --test long --run-ignored only writes_return_after_every_fault
run-slow:
	@$(PYTEST) $(MOST_TESTS) --numprocesses 3 -m slow
run-slow-network:
	@tools/scripts/network-tests $(REPORT) -m slow
run-containers:
	@tools/scripts/container-tests $(REPORT) -k '$(ONLY)'
# A separate workspace, because its client would change the features of our dependencies. Like a user's project, it
# lacks our compiler flags.
run-rust-example:
	@cp Cargo.lock examples/rust/
	@RUSTFLAGS= CARGO_PROFILE_DEV_DEBUG=false tools/scripts/quietly cargo test --manifest-path examples/rust/Cargo.toml
run-slow-spark:
	@$(PYTEST) $(SPARK_TESTS) -m slow
# Python 3.11 is the newest that Spark 3.5 supports.
run-spark-3.5: .cache/jdk-17.stamp
	@$(OLD_JAVA) $(TEST_VERSION) --spark 3.5.10 oldest $(DEV_WHEEL) $(REPORT) tests/spark/test_spark_3.py --timeout 300
run-sail:
	@tests/spark/spark.sh pytest sail $(REPORT) tests/spark/test_sail.py --timeout 300
run-spark-4.0: .cache/jdk-17.stamp
	@$(OLD_JAVA) tests/spark/spark.sh pytest 4.0.6 $(REPORT) tests/spark --timeout 300 -m every_spark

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
STREAM_TESTS := tests/stored_formats $(addprefix tests/streams/test_,groups.py keys.py operators.py records.py table_joins.py)
KERNEL_TESTS := $(addprefix tests/notebooks/test_views.py::test_,a_view_follows_its_topic_until_its_cell_runs_again \
a_replay_feeds_a_query_and_a_chart)
OLD_SPARK_TESTS := tests/spark/test_round_trips.py \
$(addprefix tests/spark/test_source_typed.py::test_,every_simple_type_of_spark inference_matches_read_json a_stream_of_typed_columns)
VERSION_SUITES := oldest-python oldest-streams newest-python
TEST_VERSION := $(PY) tools/scripts/test-python-version
VERSION_OPTIONS := $(REPORT) -m "not slow" --numprocesses 2 --dist loadfile
DEV_WHEEL = "$(or $(CARGO_TARGET_DIR),target)"/wheels/dev/headwater-*.whl

.PHONY: test-versions $(addprefix run-,$(VERSION_SUITES))
# The part of `make test-slow` for the oldest and the newest Python and libraries.
test-versions: .venv/dev.stamp programs s3-server spark-jars
	@$(SUITES) $(VERSION_SUITES)
run-oldest-python:
	@$(TEST_VERSION) --spark 4.2.1 oldest $(DEV_WHEEL) $(VERSION_OPTIONS) $(VERSION_TESTS) $(KERNEL_TESTS) $(OLD_SPARK_TESTS)
run-oldest-streams:
	@$(TEST_VERSION) --extra streams oldest $(DEV_WHEEL) $(VERSION_OPTIONS) $(STREAM_TESTS)
run-newest-python:
	@$(TEST_VERSION) newest $(DEV_WHEEL) $(VERSION_OPTIONS) $(VERSION_TESTS) $(STREAM_TESTS)

.PHONY: notebooks
# Check and run the notebooks of the course, with their solutions.
notebooks: .venv/dev.stamp .venv/spark.stamp kafka-jars
	@$(PY) notebooks/check.py $(NOTEBOOKS)

SEEDS ?= 2000
# A failure prints its seed; SEEDS=17..18 repeats seed 17 of the same commit.
SIM := HEADWATER_SEEDS=$(SEEDS) cargo test --locked --profile sim
FAILED_AT := { echo "failed at commit $$(git describe --always --dirty)" >&2; exit 1; }

.PHONY: sim sim-parts
# Test whole clusters under simulated faults, with SEEDS=n seeds.
sim:
	@$(SIM) -p headwater-broker --test chaos -- --nocapture || $(FAILED_AT)
# Simulate faults of the log, the controller, mirrors and a single node.
sim-parts:
	@$(SIM) -p headwater-log -p headwater-controller -p headwater-broker -p headwater-copier --test it -- invariants:: crash:: any_faults simulated:: mirrors:: an_exact_copy || $(FAILED_AT)

.PHONY: fuzz
# Fuzz all decoders, for SECONDS=n each.
fuzz:
	@tools/scripts/fuzz $(or $(SECONDS),60) $(TARGETS)
