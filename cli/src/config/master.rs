//! The settings of `gfs master`.

use std::path::Path;

use anyhow::Result;
use gfs_master::{MasterConfig, Start, VolumeStart, identity};
use gfs_proto::path::FilePath;
use gfs_proto::size::ChunkBytes;

use super::{invitation, parse_listen_and_advertise, read_server_settings};
use crate::args::{self, Layer};
use crate::config::toml_file::ProgramKind;
use crate::exit::usage_error;
use crate::values::units::{parse_bytes, suggest_binary_size};
use crate::values::{address, local_path};

/// Settings of a master, and the address to listen on.
pub(crate) fn master_settings(
    top: &args::TopSettings,
    flags: args::Master,
) -> Result<(MasterConfig, String)> {
    let file: args::Master =
        read_server_settings(flags.config.as_deref(), top, ProgramKind::Master, flags.log)?;
    let given = [
        ("--secured (--closed)", flags.new_cluster.closed),
        ("--chunk-size", flags.new_cluster.chunk_size.is_some()),
        ("--replication", flags.new_cluster.replication.is_some()),
        ("--trash", flags.new_cluster.trash.is_some()),
    ];
    let (has_bootstrap_flag, has_join_flag) = (flags.bootstrap, !flags.join.is_empty());
    let join_in_file = file.join.clone();
    let mut flags = flags.over(file);
    let data = flags.data.as_deref().ok_or_else(|| usage_error("--data DIR is missing"))?;
    let data = local_path::resolve_directory(data)?;
    let listen = flags.listen.as_deref().ok_or_else(|| usage_error("--listen HOST:PORT is missing"))?;
    let (listen, advertise) = parse_listen_and_advertise(listen, flags.advertise.as_deref())?;
    let mut config = match &flags.volume {
        Some(path) => begin_volume(top, path, &flags, &data)?,
        None if has_bootstrap_flag && has_join_flag => {
            return Err(usage_error(
                "--bootstrap (make a new cluster) and --join (join an existing one) can't be combined: give only one of them, or add --volume PATH if this master is for a metadata volume",
            ));
        }
        None => {
            // The flag --bootstrap wins over `join` in the file, but any `join` wins over `bootstrap` in the file.
            flags.bootstrap = has_bootstrap_flag || (flags.bootstrap && flags.join.is_empty());
            begin_root_group(&flags, &data)?
        }
    };
    config.release = args::version().to_owned();
    config.known_masters = known_masters(top, &join_in_file, advertise.as_ref().unwrap_or(&listen));
    config.advertise = advertise;
    config.access.closed = flags.new_cluster.closed;
    config.access.invite_file = flags.invite_file.map(|path| local_path::resolve(&path)).transpose()?;
    config.shadow = flags.shadow;
    config.call_log_bytes = flags.call_log.filter(|bytes| *bytes > 0);
    config.audit_reads = flags.audit_reads;
    if let Some(bytes) = flags.new_cluster.chunk_size {
        config.chunk_bytes = parse_chunk_size(bytes)?;
    }
    config.replication = flags.new_cluster.replication.unwrap_or(config.replication);
    config.trash = flags.new_cluster.trash.unwrap_or(config.trash);
    config.check()?;
    let ignored = ineffective_bootstrap_flags(&given, &config);
    if !ignored.is_empty() {
        tracing::warn!(flags = ignored.join(" "), "ignoring flags that only apply to a new cluster");
    }
    Ok((config, listen))
}

fn begin_root_group(flags: &args::Master, data: &Path) -> Result<MasterConfig> {
    let (bootstrap, join) = (flags.bootstrap, flags.join.clone());
    let directories = [data.to_owned()];
    // The first master is never asked for an invitation. It reads a file if it has missed a CA rotation.
    let invited = flags.invited.as_deref().filter(|path| !bootstrap || path.as_os_str() != invitation::ASK);
    let invitation = invitation::source(invited, &directories)?;
    let join = match identity::has_started(data) {
        _ if bootstrap || !join.is_empty() => join,
        false => invitation::masters(&invitation, &directories)?,
        // A member starts even if its invitation is damaged by now.
        true if invited.is_some() => invitation::masters(&invitation, &directories).unwrap_or_default(),
        true => join,
    };
    let start = match (bootstrap, join.is_empty()) {
        (true, _) => Start::Bootstrap,
        // The directory already has the data of a master. `Bootstrap` then continues with this data instead
        // of making a new cluster.
        (false, true) if identity::has_started(data) => Start::Bootstrap,
        (false, false) => Start::Join(address::parse_list("--join", &join)?),
        (false, true) => {
            return Err(usage_error(format!(
                "{} is empty{}: if its disk is not mounted, mount it. To join a secured cluster, add --invited; to join an unsecured one, add --join \
                 HOST:PORT,.. instead. To make a new cluster, run `gfs master create` first",
                data.display(),
                invitation::describe_missing_file(&invitation)
            )));
        }
    };
    let mut config = MasterConfig::new(data, start);
    config.access.invitation = invitation;
    Ok(config)
}

/// A volume's master needs the masters of the root group for its first start, also if it makes the volume.
fn begin_volume(
    top: &args::TopSettings,
    path: &str,
    flags: &args::Master,
    data: &Path,
) -> Result<MasterConfig> {
    let name = path.strip_suffix('/').filter(|name| !name.is_empty()).unwrap_or(path);
    let path = FilePath::parse(name).map_err(|reason| usage_error(format!("--volume {path:?}: {reason}")))?;
    let (directories, has_started) = ([data.to_owned()], identity::has_started(data));
    let invitation = invitation::source(flags.invited.as_deref(), &directories)?;
    let invited_by = match invitation::masters(&invitation, &directories) {
        // A member starts even if its invitation is damaged by now.
        Err(_) if has_started => Vec::new(),
        masters => masters?,
    };
    let known = [flags.join.clone(), invited_by, known_masters(top, &[], "")];
    let root_masters = match known.iter().find(|masters| !masters.is_empty()) {
        Some(masters) => address::parse_list("--masters", masters)?,
        None if has_started => Vec::new(),
        None => {
            return Err(usage_error(format!(
                "the master of a volume needs the addresses of the cluster's main group of masters{}: add --invited, or --masters HOST:PORT,.. if the cluster is unsecured",
                invitation::describe_missing_file(&invitation)
            )));
        }
    };
    let makes_it = flags.bootstrap || root_masters.is_empty();
    let start = if makes_it { Start::Bootstrap } else { Start::Join(root_masters.clone()) };
    let mut config = MasterConfig::new(data, start);
    config.volume = Some(VolumeStart { path, root_masters });
    config.access.invitation = invitation;
    Ok(config)
}

/// Addresses at which this master's cluster may be running already: `join` from the settings file plus the
/// master's `own` address, or those of `--masters` if `join` is empty.
fn known_masters(top: &args::TopSettings, join: &[String], own: &str) -> Vec<String> {
    let of_commands = || top.masters.iter().flat_map(|masters| masters.split_whitespace()).map(str::to_owned);
    if join.is_empty() { of_commands().collect() } else { [join, &[own.to_owned()]].concat() }
}

/// The given flags that have no effect because the cluster exists already.
pub(super) fn ineffective_bootstrap_flags(
    given: &[(&'static str, bool)],
    config: &MasterConfig,
) -> Vec<&'static str> {
    let makes_a_cluster = config.start == Start::Bootstrap && !identity::has_started(&config.data);
    let ignored = given.iter().filter(|(_, given)| *given && !makes_a_cluster);
    ignored.map(|(flag, _)| *flag).collect()
}

/// Checks the size of a chunk. For `64MB`, the error suggests `64MiB`.
pub(crate) fn parse_chunk_size(bytes: u64) -> Result<ChunkBytes> {
    ChunkBytes::parse(bytes).map_err(|error| {
        let meant = suggest_binary_size(bytes)
            .filter(|text| parse_bytes(text).is_ok_and(|bytes| ChunkBytes::parse(bytes).is_ok()));
        usage_error(format!(
            "--chunk-size: {error}{}",
            meant.map_or_else(String::new, |text| format!(": write {text}"))
        ))
    })
}
