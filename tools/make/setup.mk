# Installs and builds what the other targets need, in .venv/ and .cache/. A stamp file records each finished step.

# Downloads run beside the compiler, but tests never do: it would slow down servers that have real timeouts. The wheel
# comes last, because two processes must not install packages at the same time.
.PHONY: test-setup external-setup external-programs platform-setup container-setup
.PHONY: build-quick-rust-tests build-rust-tests
test-setup: | $(PY)
	@$(MAKE) $(TOGETHER) build-quick-rust-tests .venv/tools.stamp
	@$(MAKE) --silent .venv/dev.stamp
external-setup: | $(PY)
	@tools/scripts/need java mvn go npm micromamba
	@$(MAKE) $(TOGETHER) build-rust-tests external-programs
	@$(MAKE) --silent .venv/dev.stamp
external-programs: .venv/spark.stamp .venv/kerberos.stamp go-clients programs .cache/axe.min.js s3-server spark-jars
platform-setup: .venv/tools.stamp .venv/release-tools.stamp .venv/dev.stamp .cache/aarch64.stamp .cache/wine.stamp
	@tools/scripts/need rustup
	@tools/scripts/need-packages qemu-aarch64
	@tools/scripts/quietly rustup target add aarch64-apple-darwin aarch64-unknown-linux-gnu
container-setup: .cache/kubernetes.stamp .cache/testcontainers.stamp .venv/containers.stamp
	@tools/scripts/need-packages podman crun mmdebstrap ip iptables curl openssl
build-quick-rust-tests: | $(PY)
	@$(STEP) "build of the rust tests" tools/scripts/quietly cargo test $(RUST_TESTS) --no-run
build-rust-tests: build-quick-rust-tests
	@$(STEP) "build of the long rust tests" tools/scripts/quietly cargo test $(RUST_TESTS) $(LONG_PROGRAMS) --no-run

.PHONY: tools kafka-jars spark-jars spark-versions go-clients s3-server store-emulators programs crates licenses
tools: .venv/tools.stamp
kafka-jars: .cache/kafka-jars.stamp
spark-jars: .cache/spark-jars.stamp
spark-versions: .venv/pip.stamp .cache/jdk-17.stamp
	@$(STEP) "other Spark versions" tests/spark/spark.sh versions
go-clients: .cache/go-clients
s3-server: .cache/minio.stamp
store-emulators: .cache/store-emulators.stamp
	@tools/scripts/need-packages fusermount3 mkfs.exfat mount.exfat-fuse strace
programs:
	@tools/scripts/need-packages kcat curl openssl nft chromium prometheus promtool initdb mosquitto \
	  krb5kdc kadmin.local kinit krb5-config faketime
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

# After Spark, because two processes must not install packages at the same time. Optimisations only slow down the build.
.venv/kerberos.stamp: pyproject.toml | .venv/spark.stamp programs
	@$(STEP) "gssapi" env CFLAGS=-O0 $(PIP) --group kerberos
	@touch $@

.venv/docs.stamp: pyproject.toml .venv/pip.stamp
	@$(STEP) "mkdocs" $(PIP) --group docs
	@touch $@

# The same packages, for users and for tests. Users need none of the tools.
.venv/libraries.stamp: .venv/demo-tools.stamp
.venv/spark.stamp: .venv/tools.stamp
.venv/libraries.stamp .venv/spark.stamp: $(call files,spark-connector)
	@$(STEP) "libraries, jupyter and spark" $(PIP) --group libraries --group notebooks --group spark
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

# Outside the project, whose compiler flags it must not get.
.cache/nisshi.stamp:
	@$(STEP) "build of Nisshi" tools/scripts/quietly sh -c 'cd / && cargo install nisshi --version 0.8.1 --locked --no-default-features --features libsql,dynostore --root "$(CURDIR)/.cache/nisshi"'
	@touch $@

.cache/minio.stamp:
	@tools/scripts/need micromamba
	@$(STEP) "MinIO" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/minio" --override-channels --channel conda-forge minio-server=2025.01.20.14.49.07
	@touch $@

.cache/newest-postgres.stamp:
	@tools/scripts/need micromamba
	@$(STEP) "PostgreSQL 18" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/newest-postgres" --override-channels --channel conda-forge postgresql=18.6
	@touch $@

# Spark before 4.2 does not start on Java 25. It downloads JARs, so this JDK gets the trusted CAs of the default one.
JAVA_HOME_DEFAULT = $(shell java -XshowSettings:properties -version 2>&1 | sed -n 's/^ *java.home = //p')
OLD_JAVA := JAVA_HOME="$(CURDIR)/.cache/jdk-17/lib/jvm"
.cache/jdk-17.stamp:
	@tools/scripts/need micromamba java
	@$(STEP) "JDK 17" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/jdk-17" --override-channels --channel conda-forge openjdk=17
	@ln -sf "$(JAVA_HOME_DEFAULT)/lib/security/cacerts" .cache/jdk-17/lib/jvm/lib/security/
	@touch $@

.cache/store-emulators.stamp:
	@tools/scripts/need micromamba
	@tools/scripts/need npm
	@$(STEP) "Azurite" tools/scripts/quietly npm install --prefix .cache/azurite --no-audit --no-fund --ignore-scripts azurite@3.38.0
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
	@$(STEP) "Python for aarch64" tools/scripts/quietly micromamba create --yes --prefix "$(CURDIR)/.cache/aarch64" --platform linux-aarch64 --no-pyc --override-channels --channel conda-forge python=$$(cat .python-version) sysroot_linux-aarch64
	@touch $@

# Checks the accessibility of the console.
.cache/axe.min.js:
	@tools/scripts/need npm
	@$(STEP) "axe-core" tools/scripts/quietly npm install --prefix .cache/npm --no-save --ignore-scripts axe-core@4.14.2
	@cp .cache/npm/node_modules/axe-core/axe.min.js $@

.cache/kafka-jars.stamp: tests/support/apache_kafka/pom.xml tests/support/apache_kafka/kafka.sh
	@tools/scripts/need java mvn
	@$(STEP) "kafka jars" tests/support/apache_kafka/kafka.sh fetch
	@touch $@
