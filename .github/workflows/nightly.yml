# Runs the tests that take too long for every change, and tries inputs that `make test` never draws.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  slow:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - run: make test-slow

  random:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      - name: Property tests with seed ${{ github.run_id }}
        run: make test-rust
        env:
          PROPTEST_RNG_SEED: ${{ github.run_id }}
      - run: make sim sim-parts SEEDS=1000
        if: ${{ !cancelled() }}
