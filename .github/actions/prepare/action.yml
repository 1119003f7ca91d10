name: Prepare
description: Installs the toolchain, and restores what earlier runs have built.
runs:
  using: composite
  steps:
    - uses: dtolnay/rust-toolchain@master
      with:
        toolchain: ${{ env.RUSTUP_TOOLCHAIN }}
        components: clippy, rustfmt, llvm-tools
    - uses: taiki-e/install-action@v2
      with:
        tool: cargo-nextest, cargo-fuzz
    - uses: mamba-org/setup-micromamba@v2
    # RocksDB, and the programs of earlier releases.
    - uses: actions/cache@v4
      with:
        path: |
          ~/.cache/gfs
          target/releases
        key: ${{ runner.os }}-${{ hashFiles('.ci/rocksdb', 'Cargo.lock', 'tests/releases/*') }}
        restore-keys: ${{ runner.os }}-
