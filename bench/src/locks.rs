//! Measures locks on `gfs mount`: on one host, and when they change hosts.

use std::fs::{self, File};
use std::time::Instant;

use anyhow::Result;
use gfs_tests::{Cluster, Mounted, Need, Prerequisite};
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use tokio::task::block_in_place;

use crate::Bench;
use crate::table::Table;
use crate::timing::{Rate, rate};

/// Maximum number of operations in one measurement. The time of each is kept.
const OPERATIONS_MAX: usize = 1_000_000;

/// `flock` or `fcntl_lock`.
type LockCall = fn(&File, FlockOperation) -> rustix::io::Result<()>;

const KINDS: [(&str, LockCall); 2] =
    [("flock", |file, how| flock(file, how)), ("fcntl", |file, how| fcntl_lock(file, how))];

/// Beside another program, only the rows for one host are measured: its locks may not reach other hosts.
pub(crate) async fn run(bench: &Bench, cluster: &Cluster, round: usize, table: &mut Table) -> Result<()> {
    if !Need::Fuse.is_met() {
        return Ok(());
    }
    let mount = |name: &str, flags: &[&str]| Mounted::new(cluster, &format!("locks-{name}-{round}"), flags);
    let open = |mounted: &Mounted, name: &str| {
        let path = mounted.point().join(format!("bench/lock-{name}-{round}"));
        let file = File::options().write(true).create(true).truncate(false).open(path)?;
        file.sync_all()?;
        anyhow::Ok(file)
    };
    let here = mount("here", &[])?;
    let local = if bench.measures_limits { Some(mount("local", &["--local-locks"])?) } else { None };
    for (kind, call) in KINDS {
        let on = |mounted: &Mounted| lock_in_turns(bench, &[open(mounted, kind)?], call);
        let limit = local.as_ref().map(on).transpose()?.map_or(0.0, |rate| rate.per_second);
        let measured = bench.operations(limit, async { on(&here) }).await?;
        table.add(format!("mount: {kind} and unlock, on one host"), "ops/s", "--local-locks", measured);
    }
    let Some(local) = local else { return here.stop() };
    local.stop()?;

    let there = mount("there", &[])?;
    let directory = here.point().join(format!("bench/created-{round}"));
    fs::create_dir(&directory)?;
    let created =
        repeat(bench, |number| Ok(File::create_new(directory.join(number.to_string())).map(drop)?))?;
    for (kind, call) in KINDS {
        let files = [open(&here, kind)?, open(&there, kind)?];
        let measured =
            bench.operations(created.per_second, async { lock_in_turns(bench, &files, call) }).await?;
        table.add(format!("mount: {kind} handed to another host"), "ops/s", "creating a file", measured);
    }
    there.stop()?;
    here.stop()
}

/// Locks and unlocks one file after the other. The first lock is not measured.
fn lock_in_turns(bench: &Bench, files: &[File], call: LockCall) -> Result<Rate> {
    let lock_and_unlock = |number: usize| {
        let file = &files[number % files.len()];
        call(file, FlockOperation::LockExclusive)?;
        Ok(call(file, FlockOperation::Unlock)?)
    };
    block_in_place(|| lock_and_unlock(files.len() - 1))?;
    repeat(bench, lock_and_unlock)
}

/// Repeats an operation on this thread. A task for each one would take longer than a lock in the kernel.
fn repeat(bench: &Bench, operation: impl Fn(usize) -> Result<()>) -> Result<Rate> {
    block_in_place(|| {
        let (started, mut times) = (Instant::now(), Vec::new());
        while started.elapsed() < bench.duration && times.len() < OPERATIONS_MAX {
            let begun = Instant::now();
            operation(times.len())?;
            times.push(begun.elapsed());
        }
        Ok(rate(times, started.elapsed()))
    })
}
