//! The settings of user commands.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{Connect, Gfs};
use gfs_client::tokens::TokenSource;

use super::{first_master_list, first_token_file, read_settings_file};
use crate::args::{self, Layer};
use crate::config::toml_file::ProgramKind;
use crate::exit::usage_error;

/// How long a user command tries before it gives up.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CommandSettings {
    pub(crate) masters: Vec<String>,
    pub(crate) timeout: Duration,
    pub(crate) json: bool,
    /// Maximum age of the answers to commands that only read.
    pub(crate) max_age: Duration,
    /// The file with the user's token. If `None`, the files in which `gfs login` saves tokens are used.
    pub(crate) token_file: Option<PathBuf>,
}

impl CommandSettings {
    /// Merges the flags after the command, the flags before the command, and the settings file. The first one that has
    /// a setting wins. If none names masters, uses the masters of the last `gfs login`.
    pub(crate) fn merge(top: &args::TopSettings, own: &args::ClientSettings) -> Result<Self> {
        let mut settings = Self::merge_without_login(top, own)?;
        if settings.masters.is_empty() {
            let saved = settings.token_source().candidates(&[])?;
            settings.masters =
                saved.tokens.first().map(|found| found.token.masters.clone()).unwrap_or_default();
        }
        if settings.masters.is_empty() {
            return Err(usage_error(
                "no masters given: add --masters HOST:PORT,.. or set GFS_MASTERS (`gfs dev` prints the line to paste); for a \
                 secured cluster, run `gfs login` instead",
            ));
        }
        Ok(settings)
    }

    /// As [`CommandSettings::merge`], but the list of masters may be empty.
    pub(crate) fn merge_without_login(top: &args::TopSettings, own: &args::ClientSettings) -> Result<Self> {
        let file: args::ClientSettings =
            read_settings_file(own.config.as_deref(), top, ProgramKind::Commands)?.into_flags()?;
        let masters = first_master_list([&own.masters, &top.masters, &file.masters])?.unwrap_or_default();
        let token_file = first_token_file([&own.token_file, &top.token_file, &file.token_file])?;
        let merged = own.clone().over(top.flags.clone()).over(file);
        let timeout = merged.timeout.unwrap_or(TIMEOUT_DEFAULT);
        let max_age = merged.read_from.unwrap_or_default().max_age;
        Ok(Self { masters, timeout, json: merged.json, max_age, token_file })
    }

    pub(crate) fn token_source(&self) -> TokenSource {
        self.token_file.clone().map_or_else(TokenSource::of_this_machine, TokenSource::File)
    }

    /// A connection with these masters, time limit and token.
    pub(crate) fn connect(&self) -> Connect {
        let connect = Gfs::connect(&self.masters).patience(self.timeout);
        match &self.token_file {
            Some(file) => connect.token_file(file),
            None => connect,
        }
    }
}
