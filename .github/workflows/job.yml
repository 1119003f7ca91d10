# Runs a command as root in Debian 12, where the tests were written. They make networks, disks and mounts of their own.
name: Job

on:
  workflow_call:
    inputs:
      name:
        description: Names the artifacts.
        type: string
        required: true
      command:
        type: string
        required: true
      cache:
        description: Jobs that compile the same dependencies name the same cache.
        type: string
        required: true
      saves-cache:
        description: Only one job should save each cache.
        type: boolean
        default: true
      runner:
        type: string
        default: ubuntu-24.04
      keep:
        description: Files to keep as an artifact.
        type: string
        default: ""

permissions:
  contents: read

jobs:
  run:
    runs-on: ${{ inputs.runner }}
    container:
      image: rust:1-bookworm
      options: --privileged --init
      volumes:
        - /dev:/dev
        # Not the container's overlay, on which tests can't mount another one.
        - /mnt/tmp:/tmp
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    defaults:
      run:
        shell: bash
    env:
      # The only place that pins the toolchain: a new clippy must not break CI, and users build with the one they have.
      RUSTUP_TOOLCHAIN: 1.100.1
      CACHED: |
        /usr/local/cargo/registry
        ~/.cache/gfs
        target/release
        target/releases
        target/portable/release
        target/check-install
        target/judges
        target/tools
        fuzz/libfuzzer/target
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Prepare the system
        run: |
          rm -rf /unused/*/*
          chmod 1777 /tmp
          git config --global --add safe.directory '*'
          echo "CARGO_TARGET_DIR=$PWD/target" >>"$GITHUB_ENV"
          apt-get update -qq && apt-get install -qqy --no-install-recommends zstd
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt,llvm-tools
          df -h . /tmp
      - uses: taiki-e/install-action@81b89d44df846439960c6ad4e5581e1a72ab5ba7 # v2.91.16
        with:
          tool: cargo-nextest
      - uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39 # v3.2.1
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
        with:
          node-version: 26
      - id: cache
        uses: actions/cache/restore@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: ${{ env.CACHED }}
          # A saved key is never updated, so each run has its own, and restores the newest one.
          key: ${{ inputs.cache }}-${{ runner.arch }}-${{ env.RUSTUP_TOOLCHAIN }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: ${{ inputs.cache }}-${{ runner.arch }}-${{ env.RUSTUP_TOOLCHAIN }}-
      - name: ${{ inputs.name }}
        # Below the limit of a job, so that the cache is saved after a timeout, too.
        timeout-minutes: 335
        env:
          COMMAND: ${{ inputs.command }}
        run: bash -euo pipefail -c "$COMMAND"
      - if: inputs.keep != ''
        uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: ${{ inputs.name }}
          path: ${{ inputs.keep }}
          if-no-files-found: error
      - if: failure()
        uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
        with:
          name: logs-${{ inputs.name }}
          path: |
            target/test-results
            target/release-check
      - name: Report the space, and leave our own crates out of the cache
        if: ${{ !cancelled() }}
        run: |
          df -h . /tmp
          cargo clean --release --workspace
      - if: ${{ !cancelled() && inputs.saves-cache && github.ref_name == github.event.repository.default_branch }}
        uses: actions/cache/save@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
        with:
          path: ${{ env.CACHED }}
          key: ${{ steps.cache.outputs.cache-primary-key }}
