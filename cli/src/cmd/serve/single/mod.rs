//! `gfs single`: a secured cluster on one machine, for S3 (decision 0059). Each drive has a chunkserver, and the
//! first drives have a master. These are child processes, and the gateway runs in this one. `gfs health` checks it.
//!
//! May use: `gateway`, `supervisor`.

mod access;
mod children;
mod console;
mod directory;
mod drives;
#[cfg(test)]
pub(crate) mod fuzz;
pub(crate) mod health;
mod label;
mod mounts;
mod roster;
mod setup;
mod upkeep;

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use gfs_proto::access::same_machine;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::access::WantedAccess;
use self::children::{Children, Role, ServerPlan};
use self::directory::DataDirectory;
use self::drives::Drives;
use self::setup::Setup;
use self::upkeep::Upkeep;
use super::gateway::BoundGateway;
use crate::args;
use crate::config::single::{ServerAddress, SingleSettings, Variables, single_settings};
use crate::exit::message_of;
use crate::process::stop_signal::StopSignal;

/// When each server must have ended, counted from the stop signal. Docker kills a container after ten seconds.
const GATEWAY_STOPPED_AFTER: Duration = Duration::from_secs(5);
const CHUNKSERVER_STOPPED_AFTER: Duration = Duration::from_secs(7);
const MASTER_STOPPED_AFTER: Duration = Duration::from_secs(9);
/// How long the servers of a killed `gfs single` may still hold their ports.
const PORT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

pub(crate) async fn run(top: &args::TopSettings, flags: args::Single) -> Result<()> {
    // First of all: process 1 gets no signal for which it has no handler.
    let mut signal = StopSignal::listen()?;
    same_machine::set_secret(gfs_proto::access::Token::generate()?.hash().to_string());
    let settings = single_settings(flags, Variables::new(std::env::vars_os()))?;
    let SingleSettings { scrub_period, buffer_bytes, gateway, key, buckets, .. } = settings;
    let drives = Drives::open(&settings.drives, settings.empty_drives)?;
    let (problems, reported_problems) = tokio::sync::watch::channel(drives.problems());
    let mut tokens = drives.directories().map(DataDirectory::gateway_token);
    let (log, settings_file) = (gateway.log, gateway.config.clone().or_else(|| top.config.clone()));
    let own_cluster = args::Gateway { masters: drives.masters(), token_file: tokens.next(), ..gateway };
    // Clients that come early wait in the port's queue, instead of being refused.
    let gateway =
        BoundGateway::bind(top, own_cluster).await?.with_drives(tokens.collect(), reported_problems);
    let access = WantedAccess::read(
        gateway.config.root.as_str(),
        settings.private_buckets,
        settings.access_file.as_deref(),
    )?;
    let s3 = gateway.address()?;
    drives.announce(s3)?;
    drives.log_problems();
    for setting in settings.ignored {
        tracing::warn!(name = setting.name, "ignoring a setting: {}", setting.advice);
    }
    for drive in &drives.usable {
        if let Some(master) = &drive.master {
            wait_for_free_port("--master-port", master).await?;
        }
        wait_for_free_port("--chunkserver-port", &drive.chunkserver).await?;
    }

    let plan = ServerPlan { drives: &drives, scrub_period, buffer_bytes, log, settings_file };
    let (mut children, control) = Children::new(plan, problems)?;
    let setup = Setup { drives: &drives };
    let stop = CancellationToken::new();
    let web_ui = TaskTracker::new();
    let start = async {
        children.start_first_masters()?;
        let fs = children.watch_during(setup.log_in()).await?;
        drives.label_if_new();
        children.start_other_servers()?;
        if drives.are_several() {
            // Before the setup: recovered masters serve no file until the servers of replaced drives are forgotten.
            tokio::spawn(
                stop.clone()
                    .run_until_cancelled_owned(Box::pin(Upkeep::new(fs.clone(), &drives, control).run())),
            );
        }
        children.watch_during(Box::pin(setup.prepare(&fs, &key, &access, &buckets))).await?;
        if !drives.are_several() {
            fs.close().await;
        }
        // S3 must not depend on the web UI, whose port may be taken.
        if let Some(wanted) = settings.console
            && let Err(error) = Box::pin(console::start(wanted, &gateway.config, &web_ui, stop.clone())).await
        {
            tracing::warn!(error = message_of(&error), "running without the web UI");
        }
        anyhow::Ok(())
    };
    let started = tokio::select! {
        started = Box::pin(start) => Some(started),
        () = signal.wait() => None,
    };
    let mut serving = Box::pin(gateway.serve(stop.clone()));
    let mut is_serving = matches!(started, Some(Ok(())));
    let mut outcome = started.unwrap_or(Ok(()));
    if is_serving {
        tracing::info!(%s3, data = %drives.usable[0].directory.path().display(), drives = drives.usable.len(), "ready");
        outcome = tokio::select! {
            served = &mut serving => {
                is_serving = false;
                served.context("the gateway has failed")
            }
            error = children.watch() => Err(error),
            never = Box::pin(setup.keep_gateway_token()) => match never {},
            () = signal.wait() => Ok(()),
        };
    }

    tracing::info!("stopping all servers");
    let began = Instant::now();
    stop.cancel();
    if is_serving && timeout_at(began + GATEWAY_STOPPED_AFTER, serving).await.is_err() {
        tracing::info!("aborting requests that did not end in time");
    }
    web_ui.close();
    timeout_at(began + GATEWAY_STOPPED_AFTER, web_ui.wait()).await.ok();
    children.stop(Role::Chunkserver, began + CHUNKSERVER_STOPPED_AFTER).await;
    children.stop(Role::Master, began + MASTER_STOPPED_AFTER).await;
    outcome
}

/// Checks the port here, so that the error can name the flag of this command.
async fn wait_for_free_port(flag: &str, address: &ServerAddress) -> Result<()> {
    let (listen, deadline) = (&address.listen, Instant::now() + PORT_TIMEOUT);
    loop {
        match tokio::net::TcpListener::bind(listen).await {
            Ok(_) => return Ok(()),
            Err(error) if error.kind() != ErrorKind::AddrInUse => {
                return Err(error).with_context(|| format!("can't listen on {listen}"));
            }
            Err(_) if Instant::now() >= deadline => {
                return Err(anyhow!("another program uses {listen}: choose another port with {flag}"));
            }
            Err(_) => sleep(POLL).await,
        }
    }
}
