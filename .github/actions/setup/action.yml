name: Set up the tests
description: Installs what `make test-all` needs and the Ubuntu runner lacks. The runner has a C compiler, Java 17 and Maven.

runs:
  using: composite
  steps:
    # GitHub only promises 14 GB, and the builds for lints, tests and other platforms can need more.
    - name: Free disk space
      shell: bash
      run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
    - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
      with:
        python-version: "3.11"
        cache: pip
        cache-dependency-path: pyproject.toml
    - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
      with:
        go-version-file: tests/support/programs/go/go.mod
        cache-dependency-path: tests/support/programs/go/go.sum
    - name: Install micromamba
      shell: bash
      run: |
        "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
        sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
    - name: Install Rust
      shell: bash
      run: |
        rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt
        rustup default 1.95
    - uses: Swatinem/rust-cache@6323deb102c322ba6fcbdcafc7e3dddab59af2b6 # v2.9.2
      with:
        save-if: ${{ github.ref == 'refs/heads/main' }}
    - name: Cache the JARs of Apache Kafka and Spark
      uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
      with:
        path: ~/.m2/repository
        key: maven-${{ hashFiles('tests/support/apache_kafka/pom.xml', 'tests/support/apache_kafka/kafka.sh', 'tests/spark/pom.xml', 'tests/spark/spark.sh') }}
    - name: Install the programs that tests use
      shell: bash
      run: sudo apt-get update && sudo apt-get install --yes kcat prometheus postgresql mosquitto qemu-user
    - name: Allow network namespaces
      shell: bash
      run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
