//! The program `gfs-kube`, which runs gfs on Kubernetes. `deploy/chart` starts its commands.
//!
//! It links no other crate of gfs: it runs the commands of `gfs` that an operator would type.

mod backups;
mod care;
mod claims;
mod controller;
mod credentials;
mod csi;
mod disk;
mod error;
mod events;
mod gfs;
mod mounter;
mod node;
mod pods;
mod prepare;
mod quantity;
mod release;
mod secrets;
mod sizing;
mod topic;
mod wanted;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use tokio::signal::unix::{SignalKind, signal};
use tracing_subscriber::EnvFilter;

use crate::error::{Error, Result};

/// Runs gfs on Kubernetes. The Helm chart starts these commands in its pods.
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Look after the cluster while the master in this pod leads
    Controller(controller::Args),
    /// Send encrypted backups to the master that restores the cluster
    OfferBackups(backups::OfferArgs),
    /// Get a pod ready for its server; the first master makes the cluster
    #[command(subcommand)]
    Prepare(prepare::Args),
    /// Be the CSI driver of a node: give its pods their volumes
    Csi(csi::Args),
    /// Run the mounts of a node for its driver
    Mounter(mounter::Args),
    /// Wait until all servers are ready, and as the values of the chart want them
    Wait(care::wait::Args),
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let Arguments { command } = Arguments::parse();
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
    match Box::pin(run(command)).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gfs-kube: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(command: Command) -> Result<()> {
    match command {
        Command::Controller(args) => until_stopped(controller::run(args)).await.unwrap_or(Ok(())),
        Command::Wait(args) => until_stopped(care::wait::run(args)).await.unwrap_or(Err(Error::Stopped)),
        Command::OfferBackups(args) => until_stopped(backups::offer(args)).await.unwrap_or(Ok(())),
        // After a success the kubelet would start the server.
        Command::Prepare(args) => until_stopped(prepare::run(args)).await.unwrap_or(Err(Error::Stopped)),
        // These two have work to do after SIGTERM.
        Command::Csi(args) => csi::run(args).await,
        Command::Mounter(args) => mounter::run(args).await,
    }
}

/// `None` after SIGTERM or SIGINT. Process 1 of a container ignores both unless it listens for them.
async fn until_stopped(work: impl Future<Output = Result<()>>) -> Option<Result<()>> {
    let signals = signal(SignalKind::terminate()).and_then(|one| Ok((one, signal(SignalKind::interrupt())?)));
    let (mut terminate, mut interrupt) = match signals {
        Ok(signals) => signals,
        Err(error) => return Some(Err(Error::io("listen for signals")(error))),
    };
    tokio::select! {
        result = work => Some(result),
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn flags_do_not_clash() {
        Arguments::command().debug_assert();
    }
}
