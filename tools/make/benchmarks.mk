# `make bench NAME=X` runs the rule `benchmark-X`, which passes BENCH_ARGS to its programs in tools/benches/.

BENCHMARKS := $(shell sed -n 's/^benchmark-\([a-z-]*\):.*/\1/p' tools/make/benchmarks.mk)
.PHONY: $(addprefix benchmark-,$(BENCHMARKS))

benchmark-list:
	@awk -F':.*## ' 'sub(/^benchmark-/, "") && $$2 {printf "  make bench NAME=%-9s %s\n", $$1, $$2}' tools/make/benchmarks.mk

benchmark-%:
	@echo 'error: unknown benchmark `$*`' >&2
	@echo 'hint: `make bench NAME=list` lists the benchmarks' >&2
	@exit 1

benchmark-features: .venv/release.stamp .venv/benches.stamp .venv/spark.stamp programs spark-jars ## time every feature beside its alternative, and rank the gaps
	@$(PY) tools/benches/features.py $(BENCH_ARGS)

benchmark-clients: .venv/release.stamp .venv/benches.stamp ## compare the Python client and the decoders with other libraries
	@$(PY) tools/benches/compare_python_clients.py $(BENCH_ARGS)
	@$(PY) tools/benches/decoding.py

benchmark-tables: .venv/release.stamp .venv/benches.stamp ## compare SQL, scans and exports of a topic with DuckDB and other decoders
	@$(PY) tools/benches/tables.py $(BENCH_ARGS)
	@$(PY) tools/benches/tables.py --untidy $(BENCH_ARGS)
	@$(PY) tools/benches/tables.py --questions $(BENCH_ARGS)
	@$(PY) tools/benches/tables.py --send $(BENCH_ARGS)
	@$(PY) tools/benches/binary_formats.py $(BENCH_ARGS)
	@$(PY) tools/benches/tpch_json.py

benchmark-files: .venv/release.stamp ## compare `send_file` and the file source with Polars and confluent-kafka
	@$(PY) tools/benches/send_files.py $(BENCH_ARGS)

benchmark-lake: .venv/release.stamp ## compare queries of a topic and its exported table with DuckDB on the files
	@$(PY) tools/benches/lake_queries.py $(BENCH_ARGS)

benchmark-changes: .venv/release.stamp ## measure an export of the current state and a join of tables under random changes
	@$(PY) tools/benches/current_tables.py $(BENCH_ARGS)

benchmark-topics: .venv/release.stamp ## measure an export that follows 200 quiet topics
	@$(PY) tools/benches/many_topics.py $(BENCH_ARGS)

benchmark-report: .venv/release.stamp .venv/benches.stamp .venv/spark.stamp .cache/nisshi.stamp programs kafka-jars spark-jars ## measure the performance page and the README's chart, and update both
	@$(STEP) "headwater and load generator (release)" cargo build --release --locked -p headwater-cli -p headwater-bench
	@$(PY) tools/benches/report.py $(BENCH_ARGS)

benchmark-builds: .venv/release.stamp ## compare the speed of the current sources with another wheel: BASELINE=FILE
	@test -f "$(BASELINE)" || { echo 'error: name a wheel to compare with: `make bench NAME=builds BASELINE=FILE`' >&2; exit 1; }
	@$(STEP) "load generator (release)" cargo build --release --locked -p headwater-bench
	@$(PY) tools/benches/compare_builds.py "$(BASELINE)" "$(or $(CARGO_TARGET_DIR),target)"/wheels/release/headwater-*.whl $(BENCH_ARGS)

benchmark-kafka: .venv/tools.stamp kafka-jars ## compare servers and clusters with Apache Kafka, using Kafka's tools
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/compare_apache_kafka.py $(BENCH_ARGS)
ifeq ($(findstring --tls,$(BENCH_ARGS)),)
	@$(PY) tools/benches/compare_apache_kafka.py --tls $(BENCH_ARGS)
	@$(PY) tools/benches/compare_apache_kafka.py --nodes 3 $(BENCH_ARGS)
	$(if $(findstring --only,$(BENCH_ARGS)),,@$(PY) tools/benches/compare_mirror_maker.py $(filter --quick,$(BENCH_ARGS)))
	@$(MAKE) benchmark-backup BENCH_ARGS=
endif

benchmark-nodes: .venv/release.stamp ## measure writes to clusters of 3 to 24 nodes whose links are the limit
	@$(PY) tools/benches/nodes.py $(BENCH_ARGS)

benchmark-storage: .venv/release.stamp ## measure a node with 1 GB and with more data than the machine has memory
	@$(PY) tools/benches/storage.py $(BENCH_ARGS)

benchmark-backup: .venv/release.stamp ## compare a backup and a restore with cp and sync; part of `kafka`
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/backup.py $(BENCH_ARGS)

benchmark-copy: .venv/release.stamp ## compare `headwater copy` with a pipe of two kcats
	@$(PY) tools/benches/copy_records.py $(BENCH_ARGS)

benchmark-mirror: .venv/tools.stamp kafka-jars ## compare a mirror with MirrorMaker 2; part of `kafka`
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/compare_mirror_maker.py $(BENCH_ARGS)

benchmark-latency: .venv/tools.stamp kafka-jars ## compare the latency of small records beside other work with Apache Kafka
	@$(STEP) "headwater (release)" cargo build --release --locked -p headwater-cli
	@$(PY) tools/benches/latency.py $(BENCH_ARGS)

benchmark-load: .venv/tools.stamp kafka-jars ## compare one server with Apache Kafka and the disk, using a load generator
	@$(STEP) "headwater and load generator (release)" cargo build --release --locked -p headwater-cli -p headwater-bench
	@$(PY) tools/benches/produce_load.py $(BENCH_ARGS)

benchmark-nisshi: .venv/release.stamp .cache/nisshi.stamp ## compare one server with Nisshi, another broker in Rust
	@$(STEP) "headwater and load generator (release)" cargo build --release --locked -p headwater-cli -p headwater-bench
	@$(PY) tools/benches/compare_nisshi.py $(BENCH_ARGS)

benchmark-syncs: .venv/release.stamp ## measure for how many syncs a write waits on slow disks, with one node and three
	@$(STEP) "headwater and load generator (release)" cargo build --release --locked -p headwater-cli -p headwater-bench
	@$(PY) tools/benches/syncs.py $(BENCH_ARGS)

benchmark-spark: .venv/release.stamp .venv/spark.stamp kafka-jars spark-jars ## compare the Spark connector with spark-sql-kafka, Parquet and in-memory batches
	@$(PY) tools/benches/spark.py $(BENCH_ARGS)
	@$(PY) tools/benches/spark_traffic.py
