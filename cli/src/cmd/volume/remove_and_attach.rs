//! `gfs volume remove` and `gfs volume attach`

use std::io::{IsTerminal, Write};
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{Admin, Volume, VolumeState};
use gfs_proto::text::{count_of, escape_controls};

use crate::args::{VolumeAttach, VolumeRemove};
use crate::cmd::cluster::volumes::{explain_unknown_volume, unknown_volume_error};
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice, failed_with};
use crate::files::remote_path::normalize_path;
use crate::output::results::ClusterResult;
use crate::process::secret_input;
use crate::values::address;

const POLL_PERIOD: Duration = Duration::from_millis(500);
/// The root group needs about twelve minutes to give up a volume, and starts again under each new leader.
const LEAVING_TIMEOUT: Duration = Duration::from_secs(3600);

pub(super) async fn remove(session: &Session, args: &VolumeRemove) -> Result<()> {
    let (admin, path) = (session.fs.admin(), normalize_path(&args.path));
    let mut volumes = admin.volumes().await?;
    if args.lost {
        volumes.extend(admin.unlisted_volumes().await?);
    }
    let volume = volumes.into_iter().find(|volume| volume.path == path);
    let volume = volume.ok_or_else(|| unknown_volume_error(&path))?;
    if args.lost && !args.yes && volume.state != VolumeState::Leaving {
        confirm_loss(&admin, &volume).await?;
    }
    admin.remove_volume(&path, args.lost).await.map_err(|error| match error {
        _ if failed_with!(error, VolumeUnavailable) => exit::with_advice(
            error,
            "start the volume's masters; if they are gone for good, restore the volume from its backup with `gfs restore`, or add --lost to remove the volume and lose its files",
        ),
        _ => explain_unknown_volume(error),
    })?;
    if args.lost {
        let is_leaving = admin.volumes().await?.iter().any(|listed| listed.number == volume.number);
        if is_leaving && !session.json {
            exit::print_to_stderr(&format!(
                "{path} is given up; waiting about twelve minutes, until none of its masters can serve any more. The \
                 masters go on if you stop this command"
            ));
        }
        wait_until_gone(&admin, &volume).await?;
    }
    let value =
        ClusterResult::VolumeRemoved { path: &path, number: volume.number, removed: true, lost: args.lost };
    session.print(&value, || {
        let masters = volume.masters.join(", ");
        escape_controls(&format!(
            "{path} is removed; in some minutes, stop its masters at {masters}, and delete their directories"
        ))
    })
}

async fn confirm_loss(admin: &Admin, volume: &Volume) -> Result<()> {
    let overview = admin.overview().await?;
    let seen = overview.volumes.iter().find(|seen| seen.number == volume.number && seen.silent_ms.is_some());
    let files = seen.map_or_else(|| "all its files".to_owned(), |seen| count_of(seen.files, "file"));
    exit::print_to_stderr(&format!("{} would be lost for good, with {files}.", volume.path));
    if std::io::stdin().is_terminal() {
        write!(std::io::stderr(), "Give it up? [yes/no] ").ok();
    }
    let answer = tokio::task::spawn_blocking(|| secret_input::first_line(std::io::stdin().lock())).await??;
    if ["y", "yes"].contains(&answer.to_ascii_lowercase().as_str()) {
        return Ok(());
    }
    let step = "`gfs restore` recovers the volume from a backup; to discard it, answer yes or add --yes";
    Err(error_with_advice(exit::OTHER, "nothing was changed", step))
}

async fn wait_until_gone(admin: &Admin, volume: &Volume) -> Result<()> {
    let gone = async {
        while admin.volumes().await?.iter().any(|listed| listed.number == volume.number) {
            tokio::time::sleep(POLL_PERIOD).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(LEAVING_TIMEOUT, gone).await.unwrap_or_else(|_| {
        let step = "`gfs cluster status` shows whether the main group of masters keeps changing its leader";
        Err(error_with_advice(exit::UNAVAILABLE, format!("{} is still being removed", volume.path), step))
    })
}

pub(super) async fn attach(session: &Session, args: &VolumeAttach) -> Result<()> {
    let (admin, path) = (session.fs.admin(), normalize_path(&args.path));
    let masters = if args.at.is_empty() { Vec::new() } else { address::parse_list("--at", &args.at)? };
    let step = "the volume needs this path: move the existing entry with `gfs mv`";
    admin
        .attach_volume(&path, &masters)
        .await
        .map_err(|error| exit::advise!(error, NotADirectory => step))?;
    let volume = admin.volumes().await?.into_iter().find(|volume| volume.path == path);
    let value = ClusterResult::VolumeAttached {
        path: &path,
        number: volume.as_ref().map(|volume| volume.number),
        attached: true,
    };
    session.print(&value, || escape_controls(&format!("{path} is attached")))
}
