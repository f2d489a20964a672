# The documentation site: `make docs` builds it into site/, `make docs-serve` shows it while you write.
site_name: Headwater
site_description: An event log that speaks the Apache Kafka protocol, in one Python wheel
docs_dir: ../../docs
site_dir: ../../site
exclude_docs: |
  ruff.toml
# Relative links work everywhere, also when the built pages are opened from disk.
use_directory_urls: false

# Warnings end the build: a link or an anchor that leads nowhere, a page that the navigation leaves out.
strict: true
validation:
  nav:
    omitted_files: warn
    not_found: warn
    absolute_links: warn
  links:
    not_found: warn
    anchors: warn
    absolute_links: warn
    unrecognized_links: warn

hooks:
  - hooks.py
  - llms.py

theme:
  name: material
  # No fonts or scripts from other servers.
  font: false
  logo: assets/logo.svg
  favicon: assets/logo.svg
  icon:
    repo: fontawesome/brands/git-alt
  features:
    - content.code.copy
    - navigation.indexes
    - navigation.tabs
    - navigation.top
    - navigation.footer
    - search.highlight
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: custom
      accent: teal
      toggle:
        icon: material/weather-night
        name: Use the dark theme
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: custom
      accent: teal
      toggle:
        icon: material/weather-sunny
        name: Use the light theme
extra_css:
  - assets/site.css
extra:
  generator: false

markdown_extensions:
  - admonition
  - attr_list
  - md_in_html
  - tables
  - toc:
      permalink: true
      toc_depth: 3
  - pymdownx.details
  - pymdownx.highlight:
      anchor_linenums: true
  - pymdownx.inlinehilite
  - pymdownx.superfences
  - pymdownx.tabbed:
      alternate_style: true
  - pymdownx.emoji:
      emoji_index: !!python/name:material.extensions.emoji.twemoji
      emoji_generator: !!python/name:material.extensions.emoji.to_svg

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          paths: [../../python]
          options:
            # Sources and stubs are read, never imported: the site builds without a compiled wheel.
            allow_inspection: false
            extensions: [griffe_signatures.py]
            merge_init_into_class: true
            docstring_style: google
            docstring_options:
              warnings: false
            docstring_section_style: list
            filters: ["!^_"]
            heading_level: 2
            members_order: source
            separate_signature: true
            show_root_heading: true
            show_root_full_path: false
            show_root_toc_entry: true
            show_signature_annotations: true
            signature_crossrefs: true
            line_length: 88
            show_source: false
            show_bases: true

nav:
  - Home: index.md
  - Get started:
      - Install: start/install.md
      - Student: start/student.md
      - Teacher: start/teacher.md
      - Python developer: start/python.md
      - Data analyst: start/analyst.md
      - Spark user: start/spark.md
      - Operator: start/operator.md
      - You already run Kafka: start/existing-kafka.md
  - Guides:
      - guides/index.md
      - Write applications:
          - Topics, retention and large messages: guides/topics.md
          - Consumer groups, lag and offsets: guides/consumer-groups.md
          - Work queues, retries and dead letters: guides/queues.md
          - Transactions and exactly-once: guides/transactions.md
          - Test with pytest: guides/testing.md
          - Test in Rust: guides/rust.md
          - asyncio: guides/asyncio.md
          - Multiprocessing, gunicorn and Celery: guides/processes.md
          - Schema registry: guides/schema-registry.md
          - REST API: guides/rest.md
          - Connect with TLS and SASL: guides/secured-clusters.md
          - Example programs: guides/examples.md
      - Analyse data:
          - Send files to a topic: guides/files.md
          - Watch streams in a notebook: guides/notebooks.md
          - Topics as DataFrames: guides/tables.md
          - SQL and filter pushdown: guides/sql.md
          - Avro, Protobuf and Debezium: guides/formats.md
          - Export to Parquet, Iceberg or Delta: guides/export.md
          - Keep everything: guides/keep-everything.md
          - Use cloud storage and hosted Kafka: guides/cloud.md
          - Query a backup: guides/read-backups.md
          - Move a Spark job: guides/move-spark-job.md
          - Spark 3.5: guides/spark-3.md
          - Spark without Java: guides/sail.md
      - Build pipelines:
          - Send records back: guides/copy.md
          - Stream processing: guides/streams.md
          - Connectors and CDC: guides/connect.md
      - Deploy:
          - Docker and Compose: guides/docker.md
          - Kubernetes and Helm: guides/kubernetes.md
          - Run, scale and upgrade a cluster: guides/cluster.md
          - Stretch a cluster over three sites: guides/stretch-cluster.md
          - TLS, users, ACLs and quotas: guides/security.md
          - The HTTP port and proxies: guides/http.md
      - Monitor and troubleshoot:
          - Web console: guides/console.md
          - Prometheus, alerts and logs: guides/monitoring.md
          - Cluster health: guides/health.md
          - Troubleshooting: guides/doctor.md
          - Inspect and configure groups: guides/group-types.md
      - Protect data:
          - Back up and restore: guides/backup.md
          - Disaster recovery and failover: guides/second-site.md
          - Repair corrupted data: guides/repair.md
      - Migrate:
          - From Apache Kafka: guides/move-from-kafka.md
          - From kafka-python: guides/kafka-python.md
          - From confluent-kafka: guides/confluent-kafka.md
          - Clone topics: guides/clone.md
          - Back to Kafka with MirrorMaker 2: guides/mirror-maker.md
  - Reference:
      - Glossary: reference/glossary.md
      - Stability and compatibility: reference/stability.md
      - Python API:
          - Conventions: reference/python/index.md
          - Broker and Cluster: reference/python/broker.md
          - Producer: reference/python/producer.md
          - Consumer: reference/python/consumer.md
          - ShareConsumer: reference/python/share-consumer.md
          - Admin: reference/python/admin.md
          - asyncio: reference/python/asyncio.md
          - pytest: reference/python/testing.md
          - Topics and Arrow: reference/python/arrow.md
          - Live views: reference/python/views.md
          - Exports: reference/python/lake.md
          - Copies, clones and mirrors: reference/python/copies.md
          - Backups: reference/python/backups.md
          - Streams: reference/python/streams.md
          - Connect: reference/python/connect.md
          - Result types: reference/python/types.md
          - Errors: reference/python/errors.md
      - Command line: reference/cli.md
      - Records in the console and REST: reference/records.md
      - REST API: reference/rest.md
      - Column names: reference/columns.md
      - Options of readers: reference/read-options.md
      - Types and schemas: reference/types.md
      - Framings: reference/framings.md
      - Limits of decoding: reference/decoding-limits.md
      - Checkpoints and data loss: reference/checkpoints.md
      - From changes to rows: reference/changes.md
      - SQL and lazy frames: reference/sql.md
      - Stream processing: reference/streams.md
      - Configuration: reference/configuration.md
      - Security settings: reference/security.md
      - Authorization: reference/authorization.md
      - Certificates of nodes: reference/certificates.md
      - Connectors: reference/connectors.md
      - Spark options: reference/spark-options.md
      - Protocol versions: reference/protocol.md
      - Metrics: reference/metrics.md
      - The consumer protocol: reference/consumer-protocol.md
      - Budgets: reference/budgets.md
      - Exported tables: reference/export.md
      - Stores: reference/stores.md
      - Platforms: reference/platforms.md
      - Damage and repairs: reference/recovery.md
      - Copies of data directories: reference/data-directories.md
      - Backups: reference/backup.md
  - Explanations:
      - Guarantees: explanations/guarantees.md
      - Production readiness: explanations/production.md
      - Durability: explanations/durability.md
      - Replication and failover: explanations/replication.md
      - How copies work: explanations/copies.md
      - Share groups: explanations/share-groups.md
      - Recovery points: explanations/recovery-points.md
      - Threat model: threat-model.md
      - Compared with Kafka and Redpanda: explanations/comparison.md
      - What does not work yet: explanations/limits.md
      - Performance: explanations/performance.md
  - Project:
      - The course: course.md
      - Changelog: changelog.md
