//! `gfs-fuzz`: runs the targets under libFuzzer for a limited time, and minimises their corpora.
//!
//! ```text
//! gfs-fuzz run [--seconds N] [TARGET..]   prints one line per target; exit code 1 if one crashed
//! gfs-fuzz build [TARGET..]               only compiles the targets
//! gfs-fuzz minimise [TARGET..]            merges new inputs into the corpus and keeps the smallest set with the same coverage
//! ```
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a command prints its result")]

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use gfs_fuzz::{pack_corpus, unpack_corpus};

/// Default time per target, in seconds.
const SECONDS_DEFAULT: u64 = 20;
/// Maximum length of an input in bytes: enough to reach every branch of the decoders.
const INPUT_BYTES_MAX: u32 = 4096;
/// Time limit for one input, in seconds. A slower input counts as a crash.
const INPUT_SECONDS_MAX: u32 = 20;
/// Memory limit of one target, in MiB.
const MEMORY_MIB_MAX: u32 = 2048;

fn main() -> ExitCode {
    match run(&std::env::args().skip(1).collect::<Vec<_>>()) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(crashes) => {
            eprintln!("{crashes} targets crashed; the inputs are in fuzz/libfuzzer/artifacts");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("gfs-fuzz: {error}");
            ExitCode::from(2)
        }
    }
}

/// Runs the command; returns the number of crashed targets.
fn run(arguments: &[String]) -> io::Result<usize> {
    let usage =
        || io::Error::other("usage: gfs-fuzz run [--seconds N] [TARGET..] | build|minimise [TARGET..]");
    let (verb, mut rest) = arguments.split_first().ok_or_else(usage)?;
    if !["run", "build", "minimise"].contains(&verb.as_str()) {
        return Err(usage());
    }
    let mut seconds = SECONDS_DEFAULT;
    if let [flag, value, after @ ..] = rest
        && flag == "--seconds"
    {
        seconds = value.parse().map_err(|_| usage())?;
        rest = after;
    }
    let all = targets()?;
    if let Some(unknown) = rest.iter().find(|name| !all.contains(name)) {
        return Err(io::Error::other(format!("no target {unknown:?}; the targets are {}", all.join(", "))));
    }
    build(rest)?;
    let mut crashes = 0;
    for target in all.iter().filter(|target| rest.is_empty() || rest.contains(target)) {
        if verb == "run" {
            crashes += usize::from(!fuzz(target, seconds)?);
        } else if verb == "minimise" {
            minimise(target)?;
        }
    }
    Ok(crashes)
}

fn harness() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("libfuzzer")
}

/// Where the targets are compiled.
fn build_directory() -> io::Result<PathBuf> {
    let chosen = std::env::var_os("CARGO_TARGET_DIR").map(|target| Path::new(&target).join("libfuzzer"));
    std::path::absolute(chosen.unwrap_or_else(|| harness().join("target")))
}

/// All libFuzzer targets.
fn targets() -> io::Result<Vec<String>> {
    let files = std::fs::read_dir(harness().join("fuzz_targets"))?;
    let name = |path: PathBuf| Some(path.file_stem()?.to_string_lossy().into_owned());
    let mut targets: Vec<String> = files.filter_map(|file| name(file.ok()?.path())).collect();
    targets.sort();
    Ok(targets)
}

/// Builds the given targets with coverage; by default all.
fn build(named: &[String]) -> io::Result<()> {
    if named.is_empty() {
        return build_with(None);
    }
    named.iter().try_for_each(|target| build_with(Some(target)))
}

/// Runs `cargo fuzz build` without a sanitizer, because our code has no `unsafe` to check.
fn build_with(target: Option<&String>) -> io::Result<()> {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(env!("CARGO_MANIFEST_DIR"));
    cargo.args(["fuzz", "build", "--fuzz-dir", "libfuzzer", "--sanitizer", "none"]);
    // By default cargo-fuzz builds for its own platform, and its released binaries are for musl.
    cargo.args(["--target", &host_tuple()?]).arg("--target-dir").arg(build_directory()?).args(target);
    // Links the RocksDB of the normal build instead of building it again with coverage.
    if std::env::var_os("ROCKSDB_LIB_DIR").is_none()
        && let Some(directory) = rocksdb()
    {
        cargo.env("ROCKSDB_LIB_DIR", directory).env("ROCKSDB_STATIC", "1");
    }
    if cargo.status()?.success() {
        return Ok(());
    }
    Err(io::Error::other(
        "can't build the targets; if cargo-fuzz is missing: `cargo install cargo-fuzz --locked`",
    ))
}

/// The platform of the Rust toolchain, such as `x86_64-unknown-linux-gnu`.
fn host_tuple() -> io::Result<String> {
    let mut rustc = Command::new("rustc");
    let output = rustc.current_dir(env!("CARGO_MANIFEST_DIR")).args(["--print", "host-tuple"]).output()?;
    if !output.status.success() {
        return Err(io::Error::other("`rustc --print host-tuple` fails: run it to see why"));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The directory of RocksDB in the normal build.
fn rocksdb() -> Option<PathBuf> {
    let program = std::env::current_exe().ok()?;
    let builds = std::fs::read_dir(program.parent()?.join("build/librocksdb-sys")).ok()?;
    builds
        .filter_map(|build| Some(build.ok()?.path().join("out")))
        .find(|out| out.join("librocksdb.a").exists())
}

/// Runs a target under libFuzzer; returns whether it succeeded, and its output. The target's `log` file shows
/// the output during the run.
fn libfuzzer(target: &str, arguments: &[String], directories: &[&Path]) -> io::Result<(bool, String)> {
    let program = build_directory()?.join(host_tuple()?).join("release").join(target);
    let artifacts = harness().join("artifacts").join(target);
    for directory in directories.iter().copied().chain([artifacts.as_path()]) {
        std::fs::create_dir_all(directory)?;
    }
    let limits = [
        format!("-artifact_prefix={}/", artifacts.display()),
        format!("-max_len={INPUT_BYTES_MAX}"),
        format!("-timeout={INPUT_SECONDS_MAX}"),
        format!("-rss_limit_mb={MEMORY_MIB_MAX}"),
    ];
    let log = artifacts.join("log");
    let mut command = Command::new(program);
    command.args(limits).args(arguments).args(directories).stdout(Stdio::null()).stderr(File::create(&log)?);
    let status = command.status()?;
    Ok((status.success(), String::from_utf8_lossy(&std::fs::read(&log)?).into_owned()))
}

/// Runs one target and prints its summary; returns false if it crashed.
fn fuzz(target: &str, seconds: u64) -> io::Result<bool> {
    let (found, kept) = (harness().join("found").join(target), unpacked_corpus(target)?);
    let before = count(&found);
    eprintln!("{target} runs for {seconds} s; for progress see fuzz/libfuzzer/artifacts/{target}/log");
    let arguments = [format!("-max_total_time={seconds}"), "-print_final_stats=1".to_owned()];
    let (well, text) = libfuzzer(target, &arguments, &[&found, &kept])?;
    let stat = |name: &str| {
        let line = text.lines().find(|line| line.starts_with(&format!("stat::{name}:")));
        line.and_then(|line| line.split_whitespace().last()?.parse::<u64>().ok()).unwrap_or(0)
    };
    let (executions, rate) = (stat("number_of_executed_units"), stat("average_exec_per_sec"));
    let (new, crashed) = (count(&found).saturating_sub(before), usize::from(!well));
    println!(
        "{target:<16} {executions:>12} executions {rate:>9}/s {new:>6} new in the corpus {crashed:>3} crashes"
    );
    Ok(well)
}

/// A directory with the inputs of a target's corpus.
fn unpacked_corpus(target: &str) -> io::Result<PathBuf> {
    let directory = harness().join("kept").join(target);
    unpack_corpus(target, &directory)?;
    Ok(directory)
}

fn count(directory: &Path) -> usize {
    std::fs::read_dir(directory).map_or(0, Iterator::count)
}

/// Merges new inputs into the corpus, and keeps the smallest set with the same coverage.
fn minimise(target: &str) -> io::Result<()> {
    let (found, kept) = (harness().join("found").join(target), unpacked_corpus(target)?);
    let merged = harness().join("merged").join(target);
    if merged.exists() {
        std::fs::remove_dir_all(&merged)?;
    }
    // Keeps one input per edge of the control flow. With libFuzzer's counters the corpus would be ten times
    // as large.
    let arguments = ["-merge=1", "-use_counters=0"].map(str::to_owned);
    let (well, _) = libfuzzer(target, &arguments, &[&merged, &kept, &found])?;
    if !well || count(&merged) == 0 {
        return Err(io::Error::other(format!(
            "{target}: can't merge its corpus; see its log in fuzz/libfuzzer/artifacts"
        )));
    }
    println!(
        "{target:<16} {:>6} kept, {:>6} found, {:>6} merged",
        count(&kept),
        count(&found),
        count(&merged)
    );
    pack_corpus(target, &merged)?;
    std::fs::remove_dir_all(&found)
}
