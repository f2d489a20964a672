name: Set up the tests
description: Installs what `make test-all` needs and the Ubuntu runner lacks. It has a C compiler, Java 17, Maven, npm and Chromium.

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
    - uses: ./.github/actions/toolchains
    - uses: actions/setup-go@44694675825211faa026b3c33043df3e48a5fa00 # v6.0.0
      with:
        go-version-file: tests/support/programs/go/go.mod
        cache-dependency-path: tests/support/programs/go/go.sum
    - name: Install the programs that tests use
      shell: bash
      run: sudo make programs
