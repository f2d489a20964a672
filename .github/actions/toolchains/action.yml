name: Install Python and Rust
description: Installs the versions that Headwater is developed with.

runs:
  using: composite
  steps:
    - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
      with:
        python-version-file: .python-version
    - name: Install Rust
      shell: bash
      run: |
        rustup toolchain install 1.100 --profile minimal --component clippy,rustfmt --no-self-update
        rustup default 1.100
