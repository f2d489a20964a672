# Runs the tests that take too long for every change, and tries inputs that `make test` never draws.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # As root, which the tests of containers and file systems need. make then installs wine, MinGW and the other programs.
  slow:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Open the checkout to servers that run as another user or in a user namespace
        run: chmod o+x "$HOME"
      - run: sudo --preserve-env env "PATH=$PATH" make test-slow

  random:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - name: Property tests with seed ${{ github.run_id }}
        run: make test-rust
        env:
          PROPTEST_RNG_SEED: ${{ github.run_id }}
      - run: make sim sim-parts SEEDS=1000
        if: ${{ !cancelled() }}

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - name: Continue with the inputs of earlier nights
        uses: actions/cache@27d5ce7f107fe9357f9df03efb73ab90386fccae # v5.0.5
        with:
          path: tools/fuzz/corpus
          key: fuzz-${{ github.run_id }}
          restore-keys: fuzz-
      - run: make fuzz SECONDS=240
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: ${{ failure() }}
        with:
          name: failing-inputs
          path: tools/fuzz/artifacts

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: make advisories
