//! Measures `gfs mount` with a large file, and with programs that handle many small files. Compares the speed
//! with the SDK and with MooseFS.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gfs_tests::{Cluster, Mounted, Need, Prerequisite};
use rustix::fs::{Advice, fadvise};
use tokio::task::block_in_place;

use crate::small_files::write_tree_with;
use crate::table::{Round, Table};
use crate::{Bench, baselines, empty_fuse, run_command, stream};

const PIECE_BYTES: usize = 1 << 20;
/// As in source code.
const FILES_PER_DIRECTORY: u64 = 10;
/// Mounts of gfs and of MooseFS cache names and attributes for a second.
const CACHES_EXPIRE: Duration = Duration::from_millis(1100);

/// How fast one large file is written and read, in GB/s.
struct StreamSpeeds {
    write: f64,
    read: f64,
}

/// A local directory of small files.
struct Tree {
    directory: tempfile::TempDir,
    archive: tempfile::NamedTempFile,
    files: u64,
}

impl Tree {
    fn new(files: u64) -> Result<Self> {
        let (directory, archive) =
            (write_tree_with(files, FILES_PER_DIRECTORY)?, tempfile::NamedTempFile::new()?);
        run_command(Command::new("tar").arg("-cf").arg(archive.path()).arg(".").current_dir(&directory))?;
        Ok(Self { directory, archive, files })
    }
}

/// How fast `tar`, `cp -r`, `ls -lR` and `git status` handle a tree of small files, in files per second.
#[derive(Default)]
struct TreeSpeeds {
    untar: f64,
    copy: f64,
    list: f64,
    status: f64,
}

/// Measures the mount. With `bench.rivals`, also measures MooseFS, where it is installed.
pub(crate) async fn run(bench: &Bench, cluster: &Cluster, round: usize, table: &mut Table) -> Result<()> {
    if !Need::Fuse.is_met() {
        return Ok(());
    }
    // Each round has its own mount points and directories, because the files of earlier ones stay.
    let name = format!("mount-{round}");
    let mounted = Mounted::new(cluster, &name, &[])?;
    let client = bench.client().await?;
    client.create_dir("/bench/stream").parents().await?;
    let bytes = bench.stream_bytes;
    let write = bench.limit(stream::write(&client, 1, bytes)).await?;
    let read = bench.limit(stream::read(&client, 1, bytes)).await?;
    client.remove("/bench/stream").recursive().await?;
    let directory = mounted.point().join("bench").join(name);
    fs::create_dir(&directory)?;
    let ours = block_in_place(|| measure_stream(&directory, bytes))?;
    let bare = bench
        .limit(async { block_in_place(|| empty_fuse::read(bytes, |file| read_once(file, bytes))) })
        .await?;
    add(table, "mount: write a file, synced", "GB/s", "the SDK", ours.write, write);
    add(table, "mount: first read of it", "GB/s", "the SDK", ours.read, read);
    if bench.measures_limits {
        add(
            table,
            "mount: first read, beside FUSE alone",
            "GB/s",
            "a mount that reads from memory",
            ours.read,
            bare,
        );
    }
    let tree = Tree::new(bench.mount_files)?;
    let our_tree = block_in_place(|| measure_tree(&directory, &tree))?;
    let local = tempfile::tempdir_in(&bench.directory)?;
    let limits = match bench.measures_limits {
        true => block_in_place(|| measure_tree(local.path(), &tree))?,
        false => TreeSpeeds::default(),
    };
    for (what, ours, limit) in [
        ("untar", our_tree.untar, limits.untar),
        ("cp -r", our_tree.copy, limits.copy),
        ("ls -lR", our_tree.list, limits.list),
        ("git status", our_tree.status, limits.status),
    ] {
        add(
            table,
            &format!("mount: {what}, files of 12 KiB"),
            "ops/s",
            "the disk, without syncs",
            ours,
            limit,
        );
    }
    if bench.rivals {
        block_in_place(|| compare_with_moosefs(bench, cluster, (&tree, &our_tree), round, &ours, table))?;
    }
    mounted.stop()
}

fn add(table: &mut Table, name: &str, unit: &'static str, limit_name: &'static str, ours: f64, limit: f64) {
    table.add(name.to_owned(), unit, limit_name, Round { ours, limit, times_ms: None, cost: 0.0 });
}

fn compare_with_moosefs(
    bench: &Bench,
    cluster: &Cluster,
    (tree, ours): (&Tree, &TreeSpeeds),
    round: usize,
    our_stream: &StreamSpeeds,
    table: &mut Table,
) -> Result<()> {
    let bytes = bench.stream_bytes;
    let fast_name = format!("fast-{round}");
    let fast = Mounted::new(cluster, &fast_name, &["--fast-close"])?;
    let fast_copy = copy(tree, &fast.point().join("bench").join(fast_name))?;
    fast.stop()?;
    let Some(moosefs) = MooseFs::start(Syncs::No)? else { return Ok(()) };
    // The tree comes first, because MooseFS leaves the large file for the kernel to write later.
    let theirs = measure_tree(&moosefs.mount(), tree)?;
    let their_stream = measure_stream(&moosefs.mount(), bytes)?;
    // Keep its files until the end: deleting them would slow down the next measurement.
    let _files = moosefs.root.clone();
    drop(moosefs);
    let Some(moosefs) = MooseFs::start(Syncs::Yes)? else { return Ok(()) };
    let synced_copy = copy(tree, &moosefs.mount().join("tree"))?;
    let synced_untar = untar(tree, &moosefs.mount().join("unpacked"))?;
    let synced_write = write(&moosefs.mount().join("stream"), bytes)?;
    add(
        table,
        "mount: write a file, both synced",
        "GB/s",
        "MooseFS that syncs",
        our_stream.write,
        synced_write,
    );
    add(table, "mount: write a file", "GB/s", "MooseFS", our_stream.write, their_stream.write);
    add(table, "mount: first read", "GB/s", "MooseFS", our_stream.read, their_stream.read);
    let name = format!("mount: cp -r of {} files of 12 KiB", tree.files);
    add(table, &name, "ops/s", "MooseFS that syncs", ours.copy, synced_copy);
    add(table, "mount: the same with --fast-close", "ops/s", "MooseFS", fast_copy, theirs.copy);
    add(table, "mount: the same without --fast-close", "ops/s", "MooseFS", ours.copy, theirs.copy);
    add(table, "mount: untar of them", "ops/s", "MooseFS that syncs", ours.untar, synced_untar);
    add(table, "mount: ls -lR of them", "ops/s", "MooseFS", ours.list, theirs.list);
    add(table, "mount: git status of them", "ops/s", "MooseFS", ours.status, theirs.status);
    Ok(())
}

fn measure_stream(directory: &Path, bytes: u64) -> Result<StreamSpeeds> {
    let file = directory.join("stream");
    let speeds = StreamSpeeds { write: write(&file, bytes)?, read: read_once(&file, bytes)? };
    fs::remove_file(&file)?;
    Ok(speeds)
}

/// The copied files stay: the disk's filesystem makes new files slowly after many were deleted, and others are measured
/// on the same disk.
fn measure_tree(directory: &Path, tree: &Tree) -> Result<TreeSpeeds> {
    // The repository is local, so that `git status` measures the walk of the tree.
    let (copied, repository) = (directory.join("tree"), tempfile::tempdir()?);
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command.arg("-C").arg(&copied).args(["-c", "user.name=a", "-c", "user.email=a@b"]).args(arguments);
        files_per_second(tree, command.env("GIT_DIR", repository.path()).env("GIT_WORK_TREE", &copied))
    };
    let copy = copy(tree, &copied)?;
    std::thread::sleep(CACHES_EXPIRE);
    let list = files_per_second(tree, Command::new("ls").arg("-lR").arg(&copied))?;
    git(&["init", "-q", "--template="])?;
    git(&["add", "."])?;
    git(&["commit", "-qm", "all"])?;
    // This run also refreshes the index, if files have changed in the second in which it was written.
    git(&["status"])?;
    std::thread::sleep(CACHES_EXPIRE);
    let status = git(&["status"])?;
    Ok(TreeSpeeds { untar: untar(tree, &directory.join("unpacked"))?, copy, list, status })
}

fn untar(tree: &Tree, target: &Path) -> Result<f64> {
    fs::create_dir(target)?;
    files_per_second(tree, Command::new("tar").arg("-xf").arg(tree.archive.path()).arg("-C").arg(target))
}

fn copy(tree: &Tree, target: &Path) -> Result<f64> {
    files_per_second(tree, Command::new("cp").arg("-r").args([tree.directory.path(), target]))
}

fn write(path: &Path, bytes: u64) -> Result<f64> {
    let data = baselines::noise(PIECE_BYTES);
    let started = Instant::now();
    let mut file = File::create(path)?;
    for _ in 0..bytes / PIECE_BYTES as u64 {
        file.write_all(&data)?;
    }
    file.sync_all()?;
    Ok(baselines::gigabytes(bytes, started.elapsed()))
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
    Ok(baselines::gigabytes(bytes, started.elapsed()))
}

/// Runs a command that handles all files of the tree.
fn files_per_second(tree: &Tree, command: &mut Command) -> Result<f64> {
    let started = Instant::now();
    run_command(command)?;
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let files = tree.files as f64;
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
            gfs_tests::skip("the comparison with MooseFS, which does not run here");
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
