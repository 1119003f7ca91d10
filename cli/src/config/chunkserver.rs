//! The settings of `gfs chunkserver`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use gfs_chunkserver::ChunkserverConfig;
use gfs_proto::size::PAYLOAD_BYTES_MAX;
use gfs_proto::text::show_bytes;

use super::{first_master_list, invitation, parse_listen_and_advertise, read_server_settings};
use crate::args;
use crate::config::toml_file::{ProgramKind, SettingValue, SettingsFile};
use crate::exit::usage_error;
use crate::values::data_directories::Directories;
use crate::values::local_path;
use crate::values::units::{parse_bytes, parse_call_log_size, parse_scrub_period, parse_switch};

/// The default buffer in a small container: a few writes at a time.
const BUFFER_BYTES_MIN: u64 = 4 * PAYLOAD_BYTES_MAX as u64;

pub(super) struct ChunkserverFile {
    data: Vec<PathBuf>,
    listen: Option<String>,
    advertise: Option<String>,
    pub(super) masters: Vec<String>,
    invited: Option<PathBuf>,
    rack: Option<String>,
    buffer: Option<u64>,
    add_disks: bool,
    scrub_period: Option<Duration>,
    call_log: Option<u64>,
}

impl ChunkserverFile {
    pub(super) fn parse(mut file: SettingsFile) -> Result<Self> {
        let parsed = Self {
            data: file.take("data", parse_directories)?.unwrap_or_default(),
            listen: file.take_text("listen")?,
            advertise: file.take_text("advertise")?,
            masters: file.take_texts("masters"),
            invited: file.take_path("invited")?,
            rack: file.take_text("rack")?,
            buffer: file.take_one("buffer", parse_bytes)?,
            call_log: file.take_one("call-log", parse_call_log_size)?,
            add_disks: file.take_one("add-disks", parse_switch)?.unwrap_or_default(),
            scrub_period: file.take_one("scrub-period", parse_scrub_period)?,
        };
        file.refuse_unused()?;
        Ok(parsed)
    }
}

/// Parses `data` in a settings file. A single string is split at commas, as in the flag; items of a list are not.
fn parse_directories(given: &SettingValue) -> Result<Vec<PathBuf>, String> {
    if given.is_list {
        return Ok(given.texts.iter().map(PathBuf::from).collect());
    }
    let split = given.texts.iter().map(|text| Directories::parse(OsStr::new(text)));
    Ok(split.collect::<Result<Vec<_>, _>>()?.into_iter().flat_map(|directories| directories.0).collect())
}

/// Settings of a chunkserver, and the address to listen on.
pub(crate) fn chunkserver_settings(
    top: &args::TopSettings,
    flags: args::Chunkserver,
) -> Result<(ChunkserverConfig, String)> {
    let file = ChunkserverFile::parse(read_server_settings(
        flags.config.as_deref(),
        top,
        ProgramKind::Chunkserver,
        flags.log,
    )?)?;
    let given: Vec<PathBuf> = flags.data.into_iter().flat_map(|directories| directories.0).collect();
    let data = if given.is_empty() { file.data } else { given };
    if data.iter().all(|directory| directory.as_os_str().is_empty()) {
        return Err(usage_error("--data DIR[,DIR..] is missing"));
    }
    let data = resolve_data_directories(&data)?;
    let listen = flags.listen.or(file.listen).ok_or_else(|| usage_error("--listen HOST:PORT is missing"))?;
    let (listen, advertise) =
        parse_listen_and_advertise(&listen, flags.advertise.or(file.advertise).as_deref())?;
    let invitation = invitation::source(flags.invited.or(file.invited).as_deref(), &data)?;
    let masters = match first_master_list([&flags.masters, &top.masters, &file.masters])? {
        Some(masters) => masters,
        None => invitation::masters(&invitation, &data)?,
    };
    if masters.is_empty() {
        let file = invitation::describe_missing_file(&invitation);
        return Err(usage_error(format!("--masters HOST:PORT,.. is missing{file}")));
    }
    let mut config = ChunkserverConfig::new(data, masters);
    config.invitation = invitation;
    config.release = args::version().to_owned();
    config.advertise = advertise;
    config.call_log_bytes = flags.call_log.or(file.call_log).filter(|bytes| *bytes > 0);
    config.add_disks = flags.add_disks || file.add_disks;
    config.scrub_period = flags.scrub_period.or(file.scrub_period).unwrap_or(config.scrub_period);
    if let Some(rack) = flags.rack.or(file.rack).or(flags.default_rack) {
        rack.trim().clone_into(&mut config.rack);
    }
    config.buffer_bytes = (gfs_proto::memory::limit_bytes() / 4).clamp(BUFFER_BYTES_MIN, config.buffer_bytes);
    if let Some(bytes) = flags.buffer.or(file.buffer) {
        if bytes < PAYLOAD_BYTES_MAX.into() {
            return Err(usage_error(format!(
                "--buffer {bytes} is too small: it must hold one write of {}; the usual size is 128MiB",
                show_bytes(PAYLOAD_BYTES_MAX.into())
            )));
        }
        config.buffer_bytes = bytes;
    }
    config.check()?;
    Ok((config, listen))
}

/// The directories of a chunkserver, one for each disk.
fn resolve_data_directories(typed: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut known = BTreeSet::new();
    let mut directories = Vec::new();
    for directory in typed {
        let directory = local_path::resolve_directory(directory)?;
        let real = directory.canonicalize().or_else(|_| std::path::absolute(&directory))?;
        if !known.insert(real) {
            let name = directory.display();
            return Err(usage_error(format!(
                "--data has the directory {name} twice: give one for each disk"
            )));
        }
        directories.push(directory);
    }
    Ok(directories)
}
