name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  # The only place that pins the toolchain: a new clippy must not break CI, and users build with the one they have.
  RUSTUP_TOOLCHAIN: 1.100.1
  CARGO_TARGET_DIR: ${{ github.workspace }}/target

jobs:
  check:
    runs-on: ubuntu-24.04
    # Without the cache, it also builds four earlier releases.
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      # As root: tests give servers networks and disks of their own.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: test-results
          path: target/test-results

  long:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # Rows of tests/runner/release-checks.txt. The job above covers `verify` and `tests`. The others need Debian,
        # Chromium, an idle machine or clones of other projects.
        check:
          - audit
          - demo
          - secured
          - random
          - sim
          - sim-faults
          - model
          - fuzz
          - hadoop
          - jepsen
          - features
          - disk-errors
          - coding
          - faults
          - bugs
          - releases
          - install
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - name: Choose seeds that no earlier run has simulated
        run: echo "SEEDS=$((GITHUB_RUN_NUMBER * 40))..$((GITHUB_RUN_NUMBER * 40 + 40))" >>"$GITHUB_ENV"
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" make release-check CHECKS=${{ matrix.check }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.check }}
          path: target/release-check
