//! Measures storing a tree of small files with `gfs put -r`, with this release and with the first release.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use gfs_tests::{Cluster, OldProgram, Role, Shape, gfs_binary, write_noise};

use crate::machine::{Processors, used_by_ended_children};
use crate::table::{Round, Table};

const FILES: u64 = 5000;
const FILE_BYTES: u64 = 12 << 10;
const FILES_PER_DIRECTORY: u64 = 100;

/// Stores the same files with the first release and with this one, each time in a new cluster.
pub(crate) async fn run(table: &mut Table) -> Result<()> {
    let Some(old) = OldProgram::find()? else { return Ok(()) };
    let source = tempfile::tempdir()?;
    for file in 0..FILES {
        let directory = source.path().join((file / FILES_PER_DIRECTORY).to_string());
        std::fs::create_dir_all(&directory)?;
        write_noise(&directory.join(file.to_string()), FILE_BYTES, file)?;
    }
    let before = put(old.path(), source.path()).await?;
    let now = put(&gfs_binary()?, source.path()).await?;
    let round = Round { ours: now.0, limit: before.0, times_ms: None, cost: now.1 };
    table.add(format!("put -r, {FILES} files of 12 KiB"), "ops/s", "release 5ff9131", round);
    Ok(())
}

/// Returns files per second, and the processor time of the servers and the command for each file in microseconds.
async fn put(program: &Path, source: &Path) -> Result<(f64, f64)> {
    let mut cluster = Cluster::prepare(Shape { masters: 3, chunk_bytes: 64 << 20, ..Shape::default() })?;
    cluster.use_program(program);
    cluster.restart_all()?;
    cluster.wait_until_up().await?;
    let names = [Role::Master, Role::Chunkserver].into_iter().flat_map(|role| cluster.names(role));
    let processors = Processors::of(names.filter_map(|name| cluster.process_id(&name)).collect());
    let mut command = Command::new(program);
    command.env("GFS_MASTERS", cluster.masters().join(",")).env_remove("RUST_LOG");
    command.args(["put", "-q", "-r"]).arg(source).arg("/files");

    let used = processors.used() + used_by_ended_children();
    let started = Instant::now();
    let output = command.output()?;
    let elapsed = started.elapsed();
    let used = (processors.used() + used_by_ended_children()).saturating_sub(used);
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    let files = FILES as f64;
    Ok((files / elapsed.as_secs_f64(), used.as_secs_f64() * 1e6 / files))
}
