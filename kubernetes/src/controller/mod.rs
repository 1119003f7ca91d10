//! `gfs-kube controller` runs beside each master, and runs the topics while that master leads. It never ends because of
//! an error, which would make the master's pod unready.
//!
//! May use: `backups`, `care`, `claims`, `credentials`, `disk`, `error`, `events`, `gfs`, `mounter`, `release`, `sizing`, `topic`.

mod leadership;
mod topics;

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use self::leadership::Leadership;
use self::topics::Topics;
use crate::disk::{self, Disk};
use crate::error::{Error, Result};
use crate::events::Events;
use crate::gfs::Gfs;
use crate::release::{self, Release, Role};
use crate::topic::Context;
use crate::{backups, care, claims, credentials, mounter, sizing};

/// The controllers of all masters log in under this name, so that a new leader's login ends the token of the former.
const USER: &str = "gfs-kube";
/// How often the master is asked whether it leads.
const PERIOD: Duration = Duration::from_secs(2);
/// How often the login is checked. It ends only if an operator or another controller ends it.
const LOGIN_PERIOD: Duration = Duration::from_secs(15);
/// The pause in the work that needs no leader. It has something to do only after an installation or a lost disk.
const CHORES_PERIOD: Duration = Duration::from_secs(10);

#[derive(clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    release: Release,
    /// Name of this pod
    #[arg(long, env = "GFS_POD")]
    pod: String,
    /// Where the master's disk is mounted
    #[arg(long, default_value = "/data")]
    disk: PathBuf,
    /// A private directory for tokens
    #[arg(long, default_value = "/tmp")]
    scratch: PathBuf,
}

fn start_topics(topics: &mut Topics) {
    topics.start::<backups::BackupPeriod>();
    topics.start::<credentials::Invitations>();
    topics.start::<credentials::Tokens>();
    topics.start::<credentials::Renewal>();
    topics.start::<credentials::S3>();
    topics.start::<claims::Claims>();
    topics.start::<mounter::Mounters>();
    topics.start::<care::Care>();
}

pub(crate) async fn run(args: Args) -> Result<()> {
    let client = loop {
        match release::connect().await {
            Ok(client) => break client,
            Err(error) => tracing::error!(%error, "can't reconcile the cluster"),
        }
        sleep(CHORES_PERIOD).await;
    };
    let context = Context {
        events: Events::new(client.clone(), &args.pod),
        gfs: Gfs::new("gfs".into()).with_token_file(&args.scratch.join("controller.token")),
        client,
        release: args.release,
        pod: args.pod,
        scratch: args.scratch,
    };
    let disk = Disk::new(args.disk, Role::Master);
    tokio::join!(
        Box::pin(follow_leadership(&context, &disk)),
        Box::pin(do_chores(&context, &disk)),
        Box::pin(watch_for_lost_leader(&context))
    );
    Ok(())
}

async fn follow_leadership(context: &Context, disk: &Disk) {
    let mut leadership = Leadership::new(Role::Master.port());
    loop {
        leadership.wait_until(true, PERIOD).await;
        tracing::info!("this master leads");
        tokio::select! {
            () = lead(context, disk) => {}
            () = leadership.wait_until(false, PERIOD) => tracing::info!("this master no longer leads"),
        }
    }
}

/// Never returns. Dropping it ends the topics.
async fn lead(context: &Context, disk: &Disk) {
    let mut topics = None;
    loop {
        let next = Instant::now() + PERIOD;
        // The leader must answer. A master that has missed a CA rotation still takes the old token.
        if topics.is_some() && context.gfs.run(&["key", "list"]).await.is_ok() {
            sleep(LOGIN_PERIOD).await;
            continue;
        }
        match log_in(context, disk).await {
            Ok(()) if topics.is_none() => start_topics(topics.insert(Topics::new(context.clone()))),
            Ok(()) => {}
            Err(error) => tracing::warn!(%error, "can't log in"),
        }
        tokio::time::sleep_until(next).await;
    }
}

async fn log_in(context: &Context, disk: &Disk) -> Result<()> {
    // A token of an earlier CA would stay in the file beside the new one.
    let file = context.scratch.join("controller.token");
    let new = context.scratch.join("login.token");
    tokio::fs::write(&new, "").await.map_err(Error::at_path("write", &new))?;
    let directory = disk.directory();
    context
        .gfs
        .with_token_file(&new)
        .run(&["login", "--data", &directory.to_string_lossy(), "--name", USER])
        .await?;
    tokio::fs::rename(&new, &file).await.map_err(Error::at_path("write", &file))
}

/// Never returns.
async fn watch_for_lost_leader(context: &Context) {
    loop {
        if leadership::is_unready(Role::Master.port()).await
            && let Err(error) = care::without_leader::protect_masters(context).await
        {
            tracing::warn!(%error, "can't protect the masters while none leads");
        }
        sleep(PERIOD).await;
    }
}

/// Never returns.
async fn do_chores(context: &Context, disk: &Disk) {
    let mut has_reported = false;
    loop {
        if !has_reported {
            match disk::report_once_used(&context.api(), &context.pod, disk).await {
                Ok(is_done) => has_reported = is_done,
                Err(error) => tracing::warn!(%error, "can't report that the disk is in use"),
            }
        }
        if let Err(error) = sizing::size_new_stateful_sets(&context.client, &context.release).await {
            tracing::warn!(%error, "can't check the sizes of the StatefulSets");
        }
        sleep(CHORES_PERIOD).await;
    }
}
