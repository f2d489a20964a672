name: Set up the tests
description: Installs what `make test-all` needs and the Ubuntu runner lacks. It has a C compiler and Chromium.

runs:
  using: composite
  steps:
    # GitHub only promises 14 GB, and the builds for lints, tests and other platforms can need more.
    - name: Free disk space, and allow network namespaces
      if: runner.environment == 'github-hosted'
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
        sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
    - name: Install micromamba
      if: runner.environment == 'github-hosted'
      shell: bash
      run: |
        "$CONDA/bin/conda" create --yes --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba
        sudo ln -s "$RUNNER_TEMP/mamba/bin/micromamba" /usr/local/bin/
    - name: Install Java, Maven and Node.js
      if: runner.environment == 'github-hosted'
      shell: bash
      env:
        MAVEN: 3.10.3
      run: |
        cd "$RUNNER_TEMP"
        micromamba create --yes --prefix "$PWD/tools" --override-channels --channel conda-forge openjdk=25 nodejs=26
        curl --fail --silent --show-error "https://repo.maven.apache.org/maven2/org/apache/maven/apache-maven/$MAVEN/apache-maven-$MAVEN-bin.tar.gz" | tar --extract --gzip
        echo "JAVA_HOME=$PWD/tools/lib/jvm" >> "$GITHUB_ENV"
        printf '%s\n' "$PWD/tools/bin" "$PWD/apache-maven-$MAVEN/bin" >> "$GITHUB_PATH"
    - uses: ./.github/actions/toolchains
    - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
      with:
        go-version-file: tests/support/programs/go/go.mod
        cache-dependency-path: tests/support/programs/go/go.sum
    - name: Install the programs that tests use
      shell: bash
      run: sudo make programs
