//! Connects a user command to the cluster, runs it, and closes the connection.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{Cause, Connect, Durability, Error, Gfs};
use gfs_proto::error::UNKNOWN_REQUEST;
use serde::Serialize;

use crate::args::{ClientSettings, TopSettings};
use crate::connection::{command_trace, master_certificate, quorum_advice};
use crate::exit::usage_error;
use crate::output::{print_unsorted, print_value};
use crate::{args, config};

/// A user command's connection and output format.
pub(crate) struct Session {
    pub(crate) fs: Gfs,
    pub(crate) json: bool,
    /// The value of `--timeout`.
    pub(crate) timeout: Duration,
    pub(crate) settings: config::CommandSettings,
}

impl Session {
    pub(crate) async fn connect(top: &TopSettings, own: &ClientSettings) -> Result<Self> {
        Self::connect_with_durability(top, own, args::Durability::Synced).await
    }

    pub(crate) async fn connect_with_durability(
        top: &TopSettings,
        own: &ClientSettings,
        durability: args::Durability,
    ) -> Result<Self> {
        let settings =
            config::CommandSettings { max_age: Duration::ZERO, ..config::CommandSettings::merge(top, own)? };
        let durability = match durability {
            args::Durability::Synced => Durability::Synced,
            args::Durability::Replicated => Durability::Replicated,
        };
        Self::connect_with_settings(settings, durability).await
    }

    pub(crate) async fn connect_with_settings(
        settings: config::CommandSettings,
        durability: Durability,
    ) -> Result<Self> {
        let connect = settings.connect().durability(durability).max_staleness(settings.max_age);
        Self::start(settings, connect).await
    }

    /// Connects with the certificate of the master in `data` if it has one, and never with a token.
    pub(crate) async fn connect_as_master(settings: config::CommandSettings, data: &Path) -> Result<Self> {
        let environment = master_certificate::environment(data)?.unwrap_or_else(gfs_proto::Environment::real);
        let connect = Gfs::connect(&settings.masters).patience(settings.timeout).environment(&environment);
        Self::start(settings, connect).await
    }

    async fn start(settings: config::CommandSettings, connect: Connect) -> Result<Self> {
        match quorum_advice::warn_if_masters_silent(&settings, connect.into_future()).await {
            Ok(fs) => Ok(Self { fs, json: settings.json, timeout: settings.timeout, settings }),
            Err(error) => Err(quorum_advice::add_quorum_advice(
                &settings,
                explain_not_a_master(&settings.masters, error),
            )
            .await),
        }
    }

    pub(crate) async fn run_and_close<Args>(
        self,
        command: impl AsyncFnOnce(&Self, &Args) -> Result<()>,
        args: &Args,
    ) -> Result<()> {
        let outcome = command(&self, args).await;
        command_trace::end(outcome.as_ref().err());
        let explained = async {
            match outcome {
                Err(error) => {
                    let error = quorum_advice::add_volume_advice(&self.settings, &self.fs, error).await;
                    Err(quorum_advice::add_quorum_advice(&self.settings, error).await)
                }
                done => done,
            }
        };
        // Explain the error and close the session at the same time: each waits a second for masters that don't answer.
        tokio::join!(explained, self.fs.close()).0
    }

    /// Prints a value: as a line of JSON with sorted keys, or as `text`.
    pub(crate) fn print(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<()> {
        print_value(self.json, value, text)
    }

    /// Like [`Self::print`], but the keys keep the order of the fields.
    pub(crate) fn print_unsorted(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<()> {
        print_unsorted(self.json, value, text)
    }
}

/// Connects to the leader, runs a command, and closes the session.
pub(crate) async fn run_connected<Args>(
    top: &TopSettings,
    own: &ClientSettings,
    command: impl AsyncFnOnce(&Session, &Args) -> Result<()>,
    args: &Args,
) -> Result<()> {
    Session::connect(top, own).await?.run_and_close(command, args).await
}

/// Like [`run_connected`], but answers may be as old as `--read-from` allows. Only for commands that change nothing:
/// a change must not depend on an old answer.
pub(crate) async fn run_allowing_stale_reads<Args>(
    top: &TopSettings,
    own: &ClientSettings,
    command: impl AsyncFnOnce(&Session, &Args) -> Result<()>,
    args: &Args,
) -> Result<()> {
    let settings = config::CommandSettings::merge(top, own)?;
    Session::connect_with_settings(settings, Durability::Synced).await?.run_and_close(command, args).await
}

/// Explains the error of a server that answers but is not a master.
fn explain_not_a_master(masters: &[String], error: Error) -> anyhow::Error {
    let unknown = matches!(error.cause(), Some(Cause::Internal { what }) if what == UNKNOWN_REQUEST);
    if !unknown {
        return error.into();
    }
    usage_error(format!(
        "--masters {}: a chunkserver or another program answers there, not a master",
        masters.join(",")
    ))
}
