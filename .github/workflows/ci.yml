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

jobs:
  check:
    uses: ./.github/workflows/job.yml
    with:
      name: check
      command: .ci/run && .ci/setup java && make hadoop
      cache: check

  arm:
    uses: ./.github/workflows/job.yml
    with:
      name: arm
      command: make releases test
      cache: check
      runner: ubuntu-24.04-arm

  rows:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    outputs:
      names: ${{ steps.rows.outputs.names }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # Each row builds for itself, and the job `check` covers verify and tests. The others need an idle machine, or over six hours.
      - id: rows
        run: >
          grep -o '^[a-z0-9-]*' tests/runner/release-checks.txt |
          grep -vxE '.*builds|verify|tests|acceptance|timing|bench-long' |
          jq -Rnr '"names=\([inputs])"' >>"$GITHUB_OUTPUT"

  long:
    needs: rows
    strategy:
      fail-fast: false
      matrix:
        row: ${{ fromJSON(needs.rows.outputs.names) }}
    uses: ./.github/workflows/job.yml
    with:
      name: ${{ matrix.row }}
      command: |
        .ci/setup release
        export S3_TESTS=/tmp/s3-tests XFSTESTS=/tmp/xfstests
        case ${{ matrix.row }} in
        s3-ceph) git clone --quiet https://github.com/ceph/s3-tests "$S3_TESTS" ;;
        posix*) git clone --quiet https://git.kernel.org/pub/scm/fs/xfs/xfstests-dev.git "$XFSTESTS" ;;
        esac
        make release-check CHECKS=${{ matrix.row }}
      # These four compile what no other row does.
      cache: ${{ contains(fromJSON('["releases", "fuzz", "package", "install"]'), matrix.row) && matrix.row || 'long' }}
      saves-cache: ${{ contains(fromJSON('["releases", "fuzz", "package", "install", "posix"]'), matrix.row) }}
