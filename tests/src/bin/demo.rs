//! `make demo`: stores and fetches a real tree while the leader and a chunkserver are killed.
#![allow(clippy::print_stdout, reason = "a demo prints what happens")]

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use gfs_tests::{Stage, Tree, gfs_binary, write_noise};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;

/// Directory of the demo, removed at the end.
const DIRECTORY: &str = "gfs-demo";
/// Environment variable with the parent of the demo's directory. The default is the working directory.
const PLACE: &str = "GFS_DEMO_DIR";
/// The log file of `gfs dev`, beside the data.
const LOG: &str = "dev.log";
/// Space for the tree with three replicas, its copy, and the servers' own files.
const FREE_BYTES_MIN: u64 = 10 << 30;
/// A file of several chunks.
const LARGE_FILE_BYTES: u64 = 320 << 20;
/// Candidates for the first port; the servers use the ports from there on.
const PORTS: [u16; 8] = [17000, 17100, 17200, 17300, 17400, 17500, 17600, 17700];
const SERVERS: u16 = 8;
const START_TIMEOUT: Duration = Duration::from_secs(150);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1800);
const POLL: Duration = Duration::from_millis(100);
/// How often the progress of a transfer is printed.
const REPORT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    let directory = PathBuf::from(std::env::var_os(PLACE).unwrap_or_default()).join(DIRECTORY);
    match demo(&directory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("demo: {error:#}");
            if directory.join("cluster").exists() {
                eprintln!("      the servers' logs are in {}", directory.join("cluster/logs").display());
            }
            ExitCode::FAILURE
        }
    }
}

fn demo(directory: &Path) -> Result<()> {
    remove(directory)?;
    std::fs::create_dir_all(directory)?;
    check_room(directory)?;
    let source = directory.join("source");
    let copy = directory.join("copy");
    println!("choosing files of this machine to store ..");
    let stage = Stage::of_this_machine(&source)?;
    write_noise(&source.join("several-chunks"), LARGE_FILE_BYTES, 1)?;
    println!("  {} files, {} MiB, and one of {} MiB", stage.files, stage.bytes >> 20, LARGE_FILE_BYTES >> 20);

    println!("gfs dev: starting 3 masters, 1 shadow, 4 chunkservers ..");
    let began = Instant::now();
    let cluster = DevCluster::start(&directory.join("cluster"))?;
    println!("  up after {:.1} s", began.elapsed().as_secs_f64());
    let files = stage.files + 1;

    println!("gfs put -r {} /demo", source.display());
    let put = cluster.transfer(
        &["put", "-r", path(&source)?, "/demo"],
        files,
        |cluster| Ok(cluster.status()?.files),
        |cluster| {
            let leader = cluster.status()?.leader;
            cluster.kill_at(&leader, "leader")
        },
    )?;
    println!("gfs get -r /demo {}", copy.display());
    let get = cluster.transfer(
        &["get", "-r", "/demo", path(&copy)?],
        files,
        |_| Ok(count_files(&copy)),
        |cluster| {
            let victim = cluster.file.processes.iter().find(|process| process.role == "chunkserver");
            let victim = victim.context("no chunkserver in cluster.json")?.addr.clone();
            cluster.kill_at(&victim, "chunkserver")
        },
    )?;

    println!("comparing the checksums of all files ..");
    let stored = Tree::read(&source)?;
    let fetched = Tree::read(&copy)?;
    let differences = stored.differences(&fetched);
    ensure!(differences.is_empty(), "the copy differs:\n{}", differences.join("\n"));
    cluster.stop()?;
    remove(directory)?;
    summary(&stored, &put, &get);
    Ok(())
}

fn summary(tree: &Tree, put: &Tally, get: &Tally) {
    #[expect(clippy::cast_precision_loss, reason = "three digits are shown")]
    let speed = |tally: &Tally| tally.bytes as f64 / 1e6 / tally.seconds;
    println!();
    println!("files   {:>8}   all identical after the round trip", tree.files.len());
    println!("bytes   {:>8} MiB, three replicas of each", tree.bytes() >> 20);
    println!(
        "in      {:>8.1} MB/s, longest stall {} ms (the leader was killed)",
        speed(put),
        put.longest_stall_ms
    );
    println!(
        "out     {:>8.1} MB/s, longest stall {} ms (a chunkserver was killed)",
        speed(get),
        get.longest_stall_ms
    );
}

/// What `gfs put --json` and `gfs get --json` print.
#[derive(Deserialize, Debug)]
struct Tally {
    bytes: u64,
    seconds: f64,
    longest_stall_ms: u64,
}

/// Some fields of `gfs cluster status --json`.
#[derive(Deserialize, Debug)]
struct Status {
    leader: String,
    files: u64,
}

/// `DIR/cluster.json` of `gfs dev`.
#[derive(Deserialize, Debug)]
struct ClusterFile {
    masters: Vec<String>,
    processes: Vec<ProcessEntry>,
}

#[derive(Deserialize, Debug)]
struct ProcessEntry {
    role: String,
    name: String,
    pid: i32,
    addr: String,
}

/// A `gfs dev` process, stopped on drop.
struct DevCluster {
    child: Child,
    file: ClusterFile,
}

impl DevCluster {
    fn start(directory: &Path) -> Result<Self> {
        let port = PORTS.into_iter().find(|port| ports_are_free(*port));
        let port = port.with_context(|| {
            format!(
                "{SERVERS} ports in a row, starting at one of {PORTS:?}, must be free: stop other servers"
            )
        })?;
        std::fs::create_dir_all(directory)?;
        let log = directory.join(LOG);
        let mut child = Command::new(gfs_binary()?)
            .args(["dev", "--dir", path(directory)?, "--port", &port.to_string()])
            .env("GFS_PARENT_PID", std::process::id().to_string())
            .env_remove("RUST_LOG")
            .stderr(std::fs::File::create(&log)?)
            .stdout(Stdio::null())
            .spawn()?;
        match wait_for_file(&mut child, &directory.join("cluster.json")) {
            Ok(file) => Ok(Self { child, file }),
            Err(error) => {
                end(&mut child)?;
                Err(error.context(std::fs::read_to_string(&log)?.trim_end().to_owned()))
            }
        }
    }

    fn gfs(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(gfs_binary()?);
        command.args(arguments).arg("--json").env("GFS_MASTERS", self.file.masters.join(","));
        Ok(command)
    }

    fn status(&self) -> Result<Status> {
        let output = self.gfs(&["cluster", "status"])?.output()?;
        ensure!(output.status.success(), "gfs cluster status: {}", String::from_utf8_lossy(&output.stderr));
        Ok(serde_json::from_slice(&output.stdout)?)
    }

    /// Runs a transfer of this many files, prints its progress, and injects a fault when half of the files
    /// are done.
    fn transfer(
        &self,
        arguments: &[&str],
        files: u64,
        count_done: impl Fn(&Self) -> Result<u64>,
        hurt: impl Fn(&Self) -> Result<()>,
    ) -> Result<Tally> {
        let started = Instant::now();
        let mut command = self.gfs(arguments)?;
        let mut child = command.args(["--timeout", "60s"]).stdout(Stdio::piped()).spawn()?;
        let mut hurt_done = false;
        let mut reported = started;
        while child.try_wait()?.is_none() {
            // The status may fail while a new leader is elected.
            let done = if hurt_done { count_done(self).ok() } else { Some(count_done(self)?) };
            if !hurt_done && done.is_some_and(|done| done >= files.div_ceil(2)) {
                hurt(self)?;
                hurt_done = true;
            }
            if let Some(done) = done
                && reported.elapsed() >= REPORT
            {
                // `done` can be too high by one: it includes the file that marks a tree as incomplete.
                println!("  {} of {files} files after {} s", done.min(files), started.elapsed().as_secs());
                reported = Instant::now();
            }
            if started.elapsed() > TRANSFER_TIMEOUT {
                child.kill()?;
                bail!("gfs {} took longer than {TRANSFER_TIMEOUT:?}", arguments.join(" "));
            }
            std::thread::sleep(POLL);
        }
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "gfs {} failed", arguments.join(" "));
        ensure!(
            hurt_done,
            "gfs {} ended before a server was killed: the tree is too small",
            arguments.join(" ")
        );
        serde_json::from_slice(&output.stdout).context("can't read the summary of the transfer")
    }

    fn kill_at(&self, address: &str, what: &str) -> Result<()> {
        let process = self.file.processes.iter().find(|process| process.addr == address);
        let process = process.with_context(|| format!("cluster.json has no process at {address}"))?;
        let pid = Pid::from_raw(process.pid).context("not a process id")?;
        kill_process(pid, Signal::KILL)?;
        println!("  kill -9 {} ({}, the {what})", process.pid, process.name);
        Ok(())
    }

    fn stop(mut self) -> Result<()> {
        end(&mut self.child)
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        if let Err(error) = end(&mut self.child) {
            eprintln!("demo: can't stop the cluster: {error:#}");
        }
    }
}

/// Stops a process and waits for its exit.
fn end(child: &mut Child) -> Result<()> {
    if child.try_wait()?.is_none() {
        let pid = Pid::from_raw(child.id().cast_signed()).context("not a process id")?;
        kill_process(pid, Signal::TERM)?;
        child.wait()?;
    }
    Ok(())
}

fn wait_for_file(child: &mut Child, path: &Path) -> Result<ClusterFile> {
    let started = Instant::now();
    loop {
        if let Some(status) = child.try_wait()? {
            bail!("gfs dev exited: {status}");
        }
        match std::fs::read(path) {
            Ok(bytes) => return Ok(serde_json::from_slice(&bytes)?),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error.into()),
        }
        ensure!(started.elapsed() < START_TIMEOUT, "the cluster is not up after {START_TIMEOUT:?}");
        std::thread::sleep(POLL);
    }
}

fn ports_are_free(first: u16) -> bool {
    (first..first + SERVERS).all(|port| std::net::TcpListener::bind(("127.0.0.1", port)).is_ok())
}

fn check_room(directory: &Path) -> Result<()> {
    let disk = rustix::fs::statvfs(directory)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    ensure!(
        free >= FREE_BYTES_MIN,
        "{} GiB are free here, and the demo needs {}: name a directory on a larger disk with {PLACE}=DIR make demo",
        free >> 30,
        FREE_BYTES_MIN >> 30
    );
    Ok(())
}

/// Number of files below a directory, without incomplete ones.
fn count_files(directory: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(directory) else {
        return 0;
    };
    let count = |entry: std::fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => count_files(&entry.path()),
        Ok(_) => u64::from(!entry.file_name().to_string_lossy().starts_with(".gfs-get")),
        Err(_) => 0,
    };
    entries.flatten().map(count).sum()
}

fn remove(directory: &Path) -> Result<()> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

fn path(path: &Path) -> Result<&str> {
    path.to_str().with_context(|| format!("{} is not UTF-8", PathBuf::from(path).display()))
}
