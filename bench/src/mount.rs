//! Measures `gfs mount` with a large file, and with programs that handle many small files. Compares the speed
//! with the SDK and with MooseFS.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use gfs_tests::{Cluster, Mounted, write_noise};
use rustix::fs::{Advice, fadvise};

use crate::table::{Round, Table};
use crate::{Bench, bare, limit, stream};

const PIECE_BYTES: usize = 1 << 20;
const FILES: u64 = 5000;
const FILE_BYTES: u64 = 12 << 10;
const FILES_PER_DIRECTORY: u64 = 100;

/// The speeds of one mounted directory: `write` and `read` in GB/s, the others in files per second.
struct Speeds {
    write: f64,
    read: f64,
    copy: f64,
    list: f64,
    status: f64,
}

/// Measures the mount. If `rivals` is set, also measures MooseFS, where it is installed.
pub(crate) async fn run(
    bench: &Bench,
    cluster: &Cluster,
    rivals: bool,
    round: usize,
    table: &mut Table,
) -> Result<()> {
    // Each round has its own mount points and directories, because the files of earlier ones stay.
    let (name, fast_name) = (format!("mount-{round}"), format!("fast-{round}"));
    let Some(mounted) = Mounted::start(cluster, &name, &[])? else { return Ok(()) };
    let source = tempfile::tempdir()?;
    for file in 0..FILES {
        let directory = source.path().join((file / FILES_PER_DIRECTORY).to_string());
        fs::create_dir_all(&directory)?;
        write_noise(&directory.join(file.to_string()), FILE_BYTES, file)?;
    }

    let client = bench.client().await?;
    client.mkdir_all("/bench/stream").await?;
    let bytes = bench.stream_bytes;
    let tree = source.path().to_owned();
    let write = stream::write(&client, 1, bytes).await?;
    let read = stream::read(&client, 1, bytes).await?;
    client.delete_tree("/bench/stream").await?;
    let directory = mounted.point().join("bench").join(name);
    fs::create_dir(&directory)?;
    let ours = tokio::task::spawn_blocking(move || measure(&directory, bytes, &tree)).await??;
    let bare =
        tokio::task::spawn_blocking(move || bare::read(bytes, |file| read_once(file, bytes))).await??;
    let mut add = |name: &str, unit, limit_name, ours, limit| {
        table.add(name.to_owned(), unit, limit_name, Round { ours, limit, times_ms: None, cost: 0.0 });
    };
    add("mount: write a file, synced", "GB/s", "the SDK", ours.write, write);
    add("mount: first read of it", "GB/s", "the SDK", ours.read, read);
    add("mount: first read, beside FUSE alone", "GB/s", "a mount that reads from memory", ours.read, bare);
    mounted.stop()?;
    if !rivals {
        return Ok(());
    }
    let Some(fast) = Mounted::start(cluster, &fast_name, &["--fast-close"])? else { return Ok(()) };
    let copied = fast.point().join("bench").join(fast_name);
    let tree = source.path().to_owned();
    let fast_copy = tokio::task::spawn_blocking(move || copy(&tree, &copied)).await??;
    fast.stop()?;
    let Some(moosefs) = MooseFs::start(Syncs::No)? else { return Ok(()) };
    let directory = moosefs.mount();
    let tree = source.path().to_owned();
    let theirs = tokio::task::spawn_blocking(move || measure(&directory, bytes, &tree)).await??;
    // Keep its files until the end: deleting them would slow down the next measurement.
    let _files = moosefs.root.clone();
    drop(moosefs);
    let Some(moosefs) = MooseFs::start(Syncs::Yes)? else { return Ok(()) };
    let copied = moosefs.mount().join("tree");
    let tree = source.path().to_owned();
    let synced_copy = tokio::task::spawn_blocking(move || copy(&tree, &copied)).await??;
    drop(moosefs);
    add("mount: write a file", "GB/s", "MooseFS", ours.write, theirs.write);
    add("mount: first read", "GB/s", "MooseFS", ours.read, theirs.read);
    add("mount: cp -r of 5000 files of 12 KiB", "ops/s", "MooseFS that syncs", ours.copy, synced_copy);
    add("mount: the same with --fast-close", "ops/s", "MooseFS", fast_copy, theirs.copy);
    add("mount: the same without --fast-close", "ops/s", "MooseFS", ours.copy, theirs.copy);
    add("mount: ls -lR of them", "ops/s", "MooseFS", ours.list, theirs.list);
    add("mount: git status of them", "ops/s", "MooseFS", ours.status, theirs.status);
    Ok(())
}

/// Measures a mounted directory. The small files stay: the disk's filesystem makes new files slowly after many were
/// deleted, and others are measured on the same disk.
fn measure(directory: &Path, bytes: u64, tree: &Path) -> Result<Speeds> {
    let file = directory.join("stream");
    let write = write(&file, bytes)?;
    let read = read_once(&file, bytes)?;
    fs::remove_file(&file)?;
    let copied = directory.join("tree");
    Ok(Speeds {
        write,
        read,
        copy: copy(tree, &copied)?,
        list: files_per_second(Command::new("ls").arg("-lR").arg(&copied))?,
        status: {
            let git = |arguments: &[&str]| {
                let mut command = Command::new("git");
                command
                    .arg("-C")
                    .arg(&copied)
                    .args(["-c", "user.name=a", "-c", "user.email=a@b"])
                    .args(arguments);
                command
            };
            files_per_second(&mut git(&["init", "-q", "--template="]))?;
            files_per_second(&mut git(&["add", "."]))?;
            files_per_second(&mut git(&["commit", "-qm", "all"]))?;
            files_per_second(&mut git(&["status"]))?
        },
    })
}

fn copy(tree: &Path, target: &Path) -> Result<f64> {
    files_per_second(Command::new("cp").arg("-r").args([tree, target]))
}

fn write(path: &Path, bytes: u64) -> Result<f64> {
    let data = limit::noise(PIECE_BYTES);
    let started = Instant::now();
    let mut file = File::create(path)?;
    for _ in 0..bytes / PIECE_BYTES as u64 {
        file.write_all(&data)?;
    }
    file.sync_all()?;
    Ok(limit::gigabytes(bytes, started.elapsed()))
}

fn read_once(path: &Path, bytes: u64) -> Result<f64> {
    let mut file = File::open(path)?;
    // Drop the kernel's cached pages, so that the data is read from the cluster.
    fadvise(&file, 0, None, Advice::DontNeed)?;
    let mut piece = vec![0; PIECE_BYTES];
    let mut read = 0;
    let started = Instant::now();
    loop {
        match file.read(&mut piece)? {
            0 => break,
            length => read += length as u64,
        }
    }
    ensure!(read == bytes, "{read} bytes of {bytes} were read");
    Ok(limit::gigabytes(bytes, started.elapsed()))
}

/// Runs a command that handles all files of the tree.
fn files_per_second(command: &mut Command) -> Result<f64> {
    let started = Instant::now();
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let files = FILES as f64;
    Ok(files / started.elapsed().as_secs_f64())
}

/// A running cluster of MooseFS, which ends when this value is dropped.
struct MooseFs {
    root: Arc<tempfile::TempDir>,
}

/// Whether the servers of MooseFS sync changes to their disks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syncs {
    No,
    Yes,
}

impl MooseFs {
    /// Starts MooseFS. If it can't run here, prints the reason and returns `None`.
    fn start(syncs: Syncs) -> Result<Option<Self>> {
        let moosefs = Self { root: Arc::new(tempfile::tempdir()?) };
        let mut up = moosefs.command("up");
        if syncs == Syncs::Yes {
            up.env("MFS_SYNCS", "1");
        }
        let status = up.status()?;
        if !status.success() {
            eprintln!("skipped: the comparison with MooseFS, which does not run here");
            return Ok(None);
        }
        Ok(Some(moosefs))
    }

    /// The mounted directory.
    fn mount(&self) -> PathBuf {
        self.root.path().join("mnt")
    }

    fn command(&self, step: &str) -> Command {
        let script = PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/rivals/moosefs"));
        let mut command = Command::new(script);
        command.arg(step).env("MFS_ROOT", self.root.path());
        command
    }
}

impl Drop for MooseFs {
    fn drop(&mut self) {
        self.command("down").status().ok();
    }
}
