//! Tells the program which commit it is built from: `GFS_COMMIT` is " (a1b2c3d)", or empty outside of a
//! checkout.

use std::process::Command;

fn main() {
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]);
    // Git adds a line to this file at each commit and checkout. Cargo then builds the program again.
    if let Some(log) = log.filter(|log| std::path::Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
    println!("cargo::rerun-if-changed=build.rs");
    // Without `ls-files`, sources that were unpacked inside another project's checkout would show that
    // project's commit.
    let commit = git(&["ls-files", "build.rs"]).and_then(|_| git(&["rev-parse", "--short", "HEAD"]));
    let commit = commit.map(|commit| format!(" ({commit})"));
    println!("cargo::rustc-env=GFS_COMMIT={}", commit.unwrap_or_default());

    // With -Cprofile-generate (`deploy/optimise`), rustc lets the linker keep unused functions. The link would fail, because
    // some of them call parts of RocksDB that `.ci/rocksdb` doesn't compile.
    if std::env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("profile-generate")) {
        println!("cargo::rustc-link-arg=-Wl,--gc-sections");
    }
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned()).filter(|text| !text.is_empty())
}
