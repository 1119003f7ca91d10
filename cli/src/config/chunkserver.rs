//! The settings of `gfs chunkserver`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Result;
use gfs_chunkserver::ChunkserverConfig;
use gfs_proto::size::PAYLOAD_BYTES_MAX;
use gfs_proto::text::show_bytes;

use super::{first_master_list, invitation, parse_listen_and_advertise, read_server_settings};
use crate::args::{self, Layer};
use crate::config::toml_file::ProgramKind;
use crate::exit::usage_error;
use crate::values::local_path;

/// The default buffer in a small container: a few writes at a time.
const BUFFER_BYTES_MIN: u64 = 4 * PAYLOAD_BYTES_MAX as u64;

/// Settings of a chunkserver, and the address to listen on.
pub(crate) fn chunkserver_settings(
    top: &args::TopSettings,
    flags: args::Chunkserver,
) -> Result<(ChunkserverConfig, String)> {
    let file: args::Chunkserver =
        read_server_settings(flags.config.as_deref(), top, ProgramKind::Chunkserver, flags.log)?;
    let given_masters = first_master_list([&flags.masters, &top.masters, &file.masters])?;
    let flags = flags.over(file);
    let data: Vec<PathBuf> = flags.data.into_iter().flat_map(|directories| directories.0).collect();
    if data.is_empty() {
        return Err(usage_error("--data DIR[,DIR..] is missing"));
    }
    let data = resolve_data_directories(&data)?;
    let listen = flags.listen.ok_or_else(|| usage_error("--listen HOST:PORT is missing"))?;
    let (listen, advertise) = parse_listen_and_advertise(&listen, flags.advertise.as_deref())?;
    let invitation = invitation::source(flags.invited.as_deref(), &data)?;
    let masters = given_masters.map_or_else(|| invitation::masters(&invitation, &data), Ok)?;
    if masters.is_empty() {
        let file = invitation::describe_missing_file(&invitation);
        return Err(usage_error(format!("--masters HOST:PORT,.. is missing{file}")));
    }
    let mut config = ChunkserverConfig::new(data, masters);
    config.invitation = invitation;
    config.release = args::version().to_owned();
    config.advertise = advertise;
    config.call_log_bytes = flags.call_log.filter(|bytes| *bytes > 0);
    config.add_disks = flags.add_disks;
    config.scrub_period = flags.scrub_period.unwrap_or(config.scrub_period);
    if let Some(rack) = flags.rack.or(flags.default_rack) {
        rack.trim().clone_into(&mut config.rack);
    }
    config.buffer_bytes = (gfs_proto::memory::limit_bytes() / 4).clamp(BUFFER_BYTES_MIN, config.buffer_bytes);
    if let Some(bytes) = flags.buffer {
        if bytes < PAYLOAD_BYTES_MAX.into() {
            return Err(usage_error(format!(
                "--buffer {bytes} is too small: the buffer must have room for one write, which can be as large as {}; the usual size is 128MiB",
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
                "--data has the directory {name} twice: list each directory only once, one for each disk"
            )));
        }
        directories.push(directory);
    }
    Ok(directories)
}
