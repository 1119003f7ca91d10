//! `gfs volume fill`: copies a directory into a new volume.
//!
//! Each round makes the volume equal to the source, whatever the volume contains. So a run that was killed needs no record
//! of its progress. The source is only read.
//!
//! May use: nothing beside it.

mod attributes;
mod round;
mod top;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use gfs_client::fs::{Attributes, Cause, Gfs, Versioning};
use gfs_proto::text::{escape_controls, shell_quote, show_bytes};
use gfs_proto::volume::Group;
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use self::round::{EqualEntries, Round};
use self::top::{ClosedTop, Closing};
use crate::args::VolumeFill;
use crate::cmd::transfer::progress::{progress_bar, stop_on_signal};
use crate::connection::session::Session;
use crate::exit::{self, Interrupted, error_with_advice, usage_error};
use crate::files::remote_path::normalize_path;

/// A source that nobody writes takes three rounds: one copies, one compares, and a quick one finds nothing new.
const ROUNDS_MAX: u32 = 10;
/// How long files that were written a moment ago must stay the same. A quick round can fit between two writes.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The result, as printed by --json.
#[derive(Serialize, Default, Debug)]
struct FillTotals {
    /// Names in the volume that are no directories.
    files: u64,
    directories: u64,
    bytes: u64,
    /// What this run has copied.
    copied_files: u64,
    copied_bytes: u64,
    rounds: u32,
    seconds: f64,
}

/// An entry, with its path for messages.
#[derive(Clone, Debug)]
struct Named {
    path: String,
    entry: Attributes,
}

pub(super) async fn run(session: &Session, args: &VolumeFill) -> Result<()> {
    let (fs, started, stop) = (&session.fs, Instant::now(), stop_on_signal()?);
    let find = async |path: &str| -> Result<Named> {
        let path = normalize_path(path);
        Ok(Named { entry: fs.attributes(&path).await?, path })
    };
    let (volume, source) = (find(&args.path).await?, find(&args.from).await?);
    check_volume_and_source(fs, &volume, &source).await?;
    check_versions(fs, args, &volume, &source).await?;
    let (to, from) = (escape_controls(&volume.path), escape_controls(&source.path));
    let Closing::Closed(top) = ClosedTop::close(fs, &volume, &source).await? else {
        return session
            .print_unsorted(&FillTotals::default(), || format!("{to} was filled from {from} already"));
    };
    let filled = stop.run_until_cancelled(Box::pin(fill(session, args, &Arc::new(top), &source))).await;
    let totals = FillTotals { seconds: started.elapsed().as_secs_f64(), ..filled.ok_or(Interrupted)?? };
    session.print_unsorted(&totals, || {
        format!(
            "{to} is equal to {from} (files: {}, directories: {}, size: {}). Remove {from} when you don't need it any more.\n\
             Mounts, watchers and confined tokens that began at the old directory still use it: start the mounts and watchers again, \
             and make the tokens again with `gfs user add --replace`.",
            totals.files,
            totals.directories,
            show_bytes(totals.bytes)
        )
    })
}

async fn check_volume_and_source(fs: &Gfs, volume: &Named, source: &Named) -> Result<()> {
    let volumes = fs.volumes().await?;
    let group = Group::of_id(volume.entry.id.raw());
    if volumes.is_empty() || group.is_root() || group.top_directory() != volume.entry.id {
        let what = format!("{} is not a volume", volume.path);
        let step = "`gfs volume list` shows the volumes, and `gfs master create --volume PATH` makes one";
        return Err(error_with_advice(exit::USAGE, what, step));
    }
    if !source.entry.is_directory() {
        return Err(Cause::NotADirectory { path: source.path.clone() }.into());
    }
    // Guard fill_from_itself: the rounds would change their own source.
    if group.owns(source.entry.id.raw()) {
        return Err(usage_error(format!("--from {} must be a directory outside of the volume", source.path)));
    }
    for inner in &volumes {
        let path = inner.path.as_str();
        for (end, _) in path.match_indices('/') {
            if fs.attributes(&path[..end.max(1)]).await?.id == source.entry.id {
                return Err(holds_volume_error(path));
            }
        }
    }
    Ok(())
}

/// Only current files are copied, and the rounds change the copies in place.
async fn check_versions(fs: &Gfs, args: &VolumeFill, volume: &Named, source: &Named) -> Result<()> {
    if volume.entry.versioning != Versioning::Off {
        let step = match volume.entry.object_lock {
            Some(_) => "copy files into a locked volume with `gfs put` or through S3",
            None => "set versions=off with `gfs set`, and turn them on when the volume is filled",
        };
        return Err(error_with_advice(exit::USAGE, format!("{} has versions", volume.path), step));
    }
    let usage = fs.own_usage(source.entry.id).await?;
    // Guard fill_drops_versions: the operator removes the source afterwards.
    if !args.without_versions && (usage.versioning != Versioning::Off || usage.versioned_directories > 0) {
        let what = format!("{} has versions, but versions and object locks can't be copied", source.path);
        return Err(error_with_advice(exit::USAGE, what, "--without-versions copies only the current files"));
    }
    Ok(())
}

fn holds_volume_error(volume: &str) -> anyhow::Error {
    usage_error(format!("the source contains the volume {volume}, and volumes can't contain volumes"))
}

async fn fill(
    session: &Session,
    args: &VolumeFill,
    top: &Arc<ClosedTop>,
    source: &Named,
) -> Result<FillTotals> {
    let equal = Arc::new(EqualEntries::default());
    let (mut totals, mut last_change) = (FillTotals::default(), String::new());
    let mut has_waited = false;
    for number in 1..=ROUNDS_MAX {
        let template = "round {prefix}: {bytes} read  {binary_bytes_per_sec}  {wide_msg}";
        let bar = progress_bar(args.quiet || session.json, None, template).with_prefix(number.to_string());
        let round = Round {
            fs: session.fs.clone(),
            source: source.clone(),
            top: top.clone(),
            equal: equal.clone(),
            bar: bar.clone(),
            stop: CancellationToken::new(),
            found: Default::default(),
        };
        let found = round.run(args.jobs).await;
        bar.finish_and_clear();
        let found = found?;
        totals = FillTotals {
            files: found.files,
            directories: found.directories,
            bytes: found.bytes,
            copied_files: totals.copied_files + found.copied_files,
            copied_bytes: totals.copied_bytes + found.copied_bytes,
            rounds: number,
            seconds: 0.0,
        };
        // Guard forgotten_writer: open files follow a rename, so the source may still change. Comparing takes long, so
        // a quick round must follow that finds every file as it was when it was compared.
        match found.last_change {
            Some(path) => (last_change, has_waited) = (path, false),
            None if found.may_have_writers && !has_waited => {
                tokio::time::sleep(QUIET_TIME).await;
                has_waited = true;
            }
            None if found.has_compared_new && number < ROUNDS_MAX => {}
            None => {
                for (directory, quota) in found.quotas {
                    session.fs.change(directory, quota.to_changes()).await?;
                }
                top.open(source).await?;
                return Ok(totals);
            }
        }
    }
    let what = format!("{} still changes after {ROUNDS_MAX} passes, last at {last_change}", source.path);
    let step = format!(
        "stop the programs that write there, then continue with `gfs volume fill {} --from {}`",
        shell_quote(&top.path),
        shell_quote(&source.path)
    );
    Err(error_with_advice(exit::OTHER, what, step))
}
