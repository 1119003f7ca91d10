//! Measures storing a tree of small files with `gfs put -r`, with this release and with the first release.

use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use gfs_tests::{Cluster, Prerequisite, Release, Shape, gfs_binary, write_noise};
use tempfile::TempDir;

use crate::machine::{Processors, used_by_ended_children};
use crate::table::{Round, Table};
use crate::timing::in_turns;
use crate::{processes, run_command};

pub(crate) const FILES: u64 = 5000;
const FILE_BYTES: u64 = 12 << 10;
const FILES_PER_DIRECTORY: u64 = 100;

/// Stores the same files with the first release and with this one.
pub(crate) async fn run(round: usize, table: &mut Table) -> Result<()> {
    let release = Release::with_cluster_version(0);
    if !release.is_met() {
        return Ok(());
    }
    let old = release.program()?;
    run_beside(old.path(), "release 5ff9131", round, table).await
}

/// Stores the same files with this program and with another one, each time in a new cluster.
pub(crate) async fn run_beside(
    other: &Path,
    name: &'static str,
    round: usize,
    table: &mut Table,
) -> Result<()> {
    let source = write_tree(FILES)?;
    let programs = [gfs_binary()?, other.to_owned()];
    let rounds = in_turns(&programs, round, async |program| put(program, source.path()).await).await?;
    let round = Round { limit: rounds[1].ours, ..rounds[0] };
    table.add(format!("put -r, {FILES} files of 12 KiB"), "ops/s", name, round);
    Ok(())
}

/// Makes a directory with this many small files below it.
pub(crate) fn write_tree(files: u64) -> Result<TempDir> {
    write_tree_with(files, FILES_PER_DIRECTORY)
}

pub(crate) fn write_tree_with(files: u64, files_per_directory: u64) -> Result<TempDir> {
    let tree = tempfile::tempdir()?;
    for file in 0..files {
        let directory = tree.path().join((file / files_per_directory).to_string());
        std::fs::create_dir_all(&directory)?;
        write_noise(&directory.join(file.to_string()), FILE_BYTES, file)?;
    }
    Ok(tree)
}

/// The result has no limit yet. Its cost is the processor time of the servers and of the command.
async fn put(program: &Path, source: &Path) -> Result<Round> {
    let shape = Shape { masters: 3, chunk_bytes: 64 << 20, ..Shape::default() };
    let cluster = Cluster::start_with_program(shape, program).await?;
    let processors = Processors::of(processes(&cluster));
    let mut command = cluster.gfs(&["put", "-q", "-r"])?;
    command.arg(source).arg("/files");

    let used = processors.used() + used_by_ended_children();
    let started = Instant::now();
    run_command(&mut command)?;
    let elapsed = started.elapsed();
    let used = (processors.used() + used_by_ended_children()).saturating_sub(used);
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let files = FILES as f64;
    Ok(Round {
        ours: files / elapsed.as_secs_f64(),
        limit: 0.0,
        times_ms: None,
        cost: used.as_secs_f64() * 1e6 / files,
    })
}
