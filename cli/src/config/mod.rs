//! The settings of each program: flags win over the environment, the environment over the TOML file, and the file
//! over the defaults. All are checked here.
//!
//! May use: `args`, `exit`, `process`, `values`.

mod chunkserver;
mod for_bundles;
mod gateway;
pub(crate) mod invitation;
mod master;
pub(crate) mod single;
#[cfg(test)]
mod tests;
pub(crate) mod toml_file;
mod user_commands;

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::args::{self, Layer};
use crate::config::toml_file::{ProgramKind, SettingsFile};
use crate::process::logging::set_log_format;
use crate::values::{address, local_path};

pub(crate) use chunkserver::chunkserver_settings;
pub(crate) use for_bundles::{describe_chunkserver, describe_master};
pub(crate) use gateway::gateway_settings;
pub(crate) use master::{master_settings, parse_chunk_size};
pub(crate) use user_commands::CommandSettings;

/// Reads the settings file that the flags or `GFS_CONFIG` name. `GFS_CONFIG` is set for all programs, so its file may
/// be meant for another program.
fn read_settings_file(
    own: Option<&Path>,
    top: &args::TopSettings,
    program: ProgramKind,
) -> Result<SettingsFile> {
    let path = own.or(top.config.as_deref());
    let is_shared = path.map(Path::as_os_str) == std::env::var_os("GFS_CONFIG").as_deref();
    SettingsFile::read(path, program, is_shared)
}

/// Like [`read_settings_file`], for a server. Sets the format of the log at once, because the other settings may log.
fn read_server_settings<T: clap::Args + Layer + Default>(
    own: Option<&Path>,
    top: &args::TopSettings,
    program: ProgramKind,
    log: Option<args::LogFormat>,
) -> Result<T> {
    let mut file = read_settings_file(own, top, program)?;
    if let Some(format) = log.or(file.take_log_format()?) {
        set_log_format(format);
    }
    file.into_flags()
}

/// The first of these paths of a token file that is not empty. It is made absolute, because `gfs mount` changes
/// its working directory and may rewrite the file later.
fn first_token_file(paths: [&Option<PathBuf>; 3]) -> Result<Option<PathBuf>> {
    let given = paths.into_iter().flatten().find(|path| !path.as_os_str().is_empty());
    given.map(|path| Ok(std::path::absolute(local_path::resolve(path)?)?)).transpose()
}

/// The first list that has an address. An empty GFS_MASTERS= counts as unset.
fn first_master_list(lists: [&Vec<String>; 3]) -> Result<Option<Vec<String>>> {
    let given = lists.into_iter().find(|list| list.iter().any(|address| !address.trim().is_empty()));
    given.map(|list| address::parse_list("--masters", list)).transpose()
}

/// Parses a text as the settings file of each program: for fuzzing.
#[cfg(test)]
pub(crate) fn parse_any(text: &str) -> [bool; 4] {
    let file = |program| SettingsFile::parse(text, String::new(), program, false);
    [
        file(ProgramKind::Commands).and_then(SettingsFile::into_flags::<args::ClientSettings>).is_ok(),
        file(ProgramKind::Master).and_then(SettingsFile::into_flags::<args::Master>).is_ok(),
        file(ProgramKind::Chunkserver).and_then(SettingsFile::into_flags::<args::Chunkserver>).is_ok(),
        file(ProgramKind::Gateway).and_then(SettingsFile::into_flags::<args::Gateway>).is_ok(),
    ]
}

/// Parses the address of a server and the one that it announces. Other servers must be able to connect to the latter.
fn parse_listen_and_advertise(listen: &str, advertise: Option<&str>) -> Result<(String, Option<String>)> {
    let listen = address::parse("--listen", listen)?;
    let Some(advertise) = advertise else {
        address::require_advertise_if_wildcard(&listen, &listen)?;
        return Ok((listen, None));
    };
    Ok((listen, Some(address::parse_reachable("--advertise", advertise)?)))
}
