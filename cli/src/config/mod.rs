//! The settings of each program: flags win over the environment, the environment over the TOML file, and the file
//! over the defaults. All are checked here.
//!
//! May use: `args`, `exit`, `process`, `values`.

mod invitation;
#[cfg(test)]
mod tests;
pub(crate) mod toml_file;

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use gfs_chunkserver::ChunkserverConfig;
use gfs_client::fs::{Connect, Gfs};
use gfs_client::tokens::TokenSource;
use gfs_gateway::{CertificateSource, Config as GatewayConfig};
use gfs_master::{MasterConfig, Start, identity};
use gfs_proto::access::parse_https_names;
use gfs_proto::path::FilePath;
use gfs_proto::size::{ChunkBytes, PAYLOAD_BYTES_MAX};

use crate::args;
use crate::config::toml_file::{ProgramKind, SettingValue, SettingsFile};
use crate::exit::usage_error;
use crate::values::units::{
    parse_bytes, parse_number, parse_switch, parse_timeout, parse_unambiguous_duration, show_bytes,
    suggest_binary_size,
};
use crate::values::{address, local_path};

/// How long a user command tries before it gives up.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

struct ClientFile {
    masters: Vec<String>,
    timeout: Option<Duration>,
    json: bool,
    read_from: Option<args::ReadFrom>,
    token_file: Option<PathBuf>,
}

impl ClientFile {
    fn parse(mut file: SettingsFile) -> Result<Self> {
        let parsed = Self {
            masters: file.take_texts("masters"),
            timeout: file.take_one("timeout", parse_timeout)?,
            json: file.take_one("json", parse_switch)?.unwrap_or_default(),
            read_from: file.take_one("read-from", args::parse_read_from)?,
            token_file: file.take_path("token-file")?,
        };
        file.refuse_unused()?;
        Ok(parsed)
    }
}

struct MasterFile {
    data: Option<PathBuf>,
    listen: Option<String>,
    advertise: Option<String>,
    bootstrap: bool,
    join: Vec<String>,
    closed: bool,
    invited: Option<PathBuf>,
    invite_file: Option<PathBuf>,
    shadow: bool,
    audit_reads: bool,
    chunk_size: Option<u64>,
    replication: Option<u32>,
    trash: Option<Duration>,
}

impl MasterFile {
    fn parse(mut file: SettingsFile) -> Result<Self> {
        let parsed = Self {
            data: file.take_one("data", |text| Ok(PathBuf::from(text)))?,
            listen: file.take_text("listen")?,
            advertise: file.take_text("advertise")?,
            bootstrap: file.take_one("bootstrap", parse_switch)?.unwrap_or_default(),
            join: file.take_texts("join"),
            closed: file.take_one("closed", parse_switch)?.unwrap_or_default(),
            invited: file.take_path("invited")?,
            invite_file: file.take_path("invite-file")?,
            shadow: file.take_one("shadow", parse_switch)?.unwrap_or_default(),
            audit_reads: file.take_one("audit-reads", parse_switch)?.unwrap_or_default(),
            chunk_size: file.take_one("chunk-size", parse_bytes)?,
            replication: file.take_one("replication", parse_number)?,
            trash: file.take_one("trash", parse_unambiguous_duration)?,
        };
        file.refuse_unused()?;
        Ok(parsed)
    }
}

struct ChunkserverFile {
    data: Vec<PathBuf>,
    listen: Option<String>,
    advertise: Option<String>,
    masters: Vec<String>,
    invited: Option<PathBuf>,
    rack: Option<String>,
    buffer: Option<u64>,
    add_disks: bool,
}

impl ChunkserverFile {
    fn parse(mut file: SettingsFile) -> Result<Self> {
        let parsed = Self {
            data: file.take("data", parse_directories)?.unwrap_or_default(),
            listen: file.take_text("listen")?,
            advertise: file.take_text("advertise")?,
            masters: file.take_texts("masters"),
            invited: file.take_path("invited")?,
            rack: file.take_text("rack")?,
            buffer: file.take_one("buffer", parse_bytes)?,
            add_disks: file.take_one("add-disks", parse_switch)?.unwrap_or_default(),
        };
        file.refuse_unused()?;
        Ok(parsed)
    }
}

struct GatewayFile {
    masters: Vec<String>,
    token_file: Option<PathBuf>,
    s3: Option<String>,
    metrics: Option<String>,
    root: Option<String>,
    domain: Vec<String>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    tls_names: Vec<String>,
    connections: Option<usize>,
    memory: Option<u64>,
    abandoned: Option<Duration>,
}

impl GatewayFile {
    fn parse(mut file: SettingsFile) -> Result<Self> {
        let parsed = Self {
            masters: file.take_texts("masters"),
            token_file: file.take_path("token-file")?,
            s3: file.take_text("s3")?,
            metrics: file.take_text("metrics")?,
            root: file.take_text("root")?,
            domain: file.take_texts("domain"),
            tls_cert: file.take_one("tls-cert", |text| Ok(PathBuf::from(text)))?,
            tls_key: file.take_one("tls-key", |text| Ok(PathBuf::from(text)))?,
            tls_names: file.take_texts("tls-names"),
            connections: file.take_one("connections", parse_number)?,
            memory: file.take_one("memory", parse_bytes)?,
            abandoned: file.take_one("abandoned", parse_unambiguous_duration)?,
        };
        file.refuse_unused()?;
        Ok(parsed)
    }
}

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

/// Parses `data` in a settings file. A single string is split at commas, as in the flag; items of a list are not.
fn parse_directories(given: &SettingValue) -> Result<Vec<PathBuf>, String> {
    if given.is_list {
        return Ok(given.texts.iter().map(PathBuf::from).collect());
    }
    let split = given.texts.iter().map(|text| args::Directories::parse(OsStr::new(text)));
    Ok(split.collect::<Result<Vec<_>, _>>()?.into_iter().flat_map(|directories| directories.0).collect())
}

/// Splits each text at commas, and trims the names.
fn split_names(texts: &[String]) -> Vec<String> {
    let parts = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
    parts.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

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
                 closed cluster, `gfs login` is enough",
            ));
        }
        Ok(settings)
    }

    /// As [`CommandSettings::merge`], but the list of masters may be empty.
    pub(crate) fn merge_without_login(top: &args::TopSettings, own: &args::ClientSettings) -> Result<Self> {
        let file = ClientFile::parse(read_settings_file(own.config.as_deref(), top, ProgramKind::Commands)?)?;
        let masters = first_master_list([&own.masters, &top.masters, &file.masters])?.unwrap_or_default();
        let timeout = own.timeout.or(top.timeout).or(file.timeout);
        let read_from = own.read_from.or(top.read_from).or(file.read_from);
        Ok(Self {
            masters,
            timeout: timeout.unwrap_or(TIMEOUT_DEFAULT),
            json: own.json || top.json || file.json,
            max_age: read_from.unwrap_or_default().max_age,
            token_file: first_token_file([&own.token_file, &top.token_file, &file.token_file])?,
        })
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

/// Settings of a master, and the address to listen on.
pub(crate) fn master_settings(
    top: &args::TopSettings,
    flags: args::Master,
) -> Result<(MasterConfig, String)> {
    let file = MasterFile::parse(read_settings_file(flags.config.as_deref(), top, ProgramKind::Master)?)?;
    let given = [
        ("--closed", flags.closed),
        ("--chunk-size", flags.chunk_size.is_some()),
        ("--replication", flags.replication.is_some()),
        ("--trash", flags.trash.is_some()),
    ];
    let data = flags.data.or(file.data).filter(|data| !data.as_os_str().is_empty());
    let data = local_path::resolve_directory(&data.ok_or_else(|| usage_error("--data DIR is missing"))?)?;
    let listen = flags.listen.or(file.listen).ok_or_else(|| usage_error("--listen HOST:PORT is missing"))?;
    let (listen, advertise) =
        parse_listen_and_advertise(&listen, flags.advertise.or(file.advertise).as_deref())?;
    let known_masters = known_masters(top, &file.join, advertise.as_ref().unwrap_or(&listen));
    let join = if flags.join.is_empty() && !flags.bootstrap { file.join } else { flags.join };
    let bootstrap = flags.bootstrap || (file.bootstrap && join.is_empty());
    let directories = [data.clone()];
    // The first master is never asked for an invitation. It reads a file if it has missed a renewal.
    let invited =
        flags.invited.or(file.invited).filter(|path| !bootstrap || path.as_os_str() != invitation::ASK);
    let invitation = invitation::source(invited.as_deref(), &directories)?;
    let join = match identity::has_started(&data) {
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
        (false, true) if identity::has_started(&data) => Start::Bootstrap,
        (false, false) => Start::Join(address::parse_list("--join", &join)?),
        (false, true) => {
            return Err(usage_error(format!(
                "{} is empty{}: if its disk is not mounted, mount it; to join a cluster, add --invited, or --join \
                 HOST:PORT,.. if it is open; to make a new one, run `gfs master create` first",
                data.display(),
                invitation::describe_missing_file(&invitation)
            )));
        }
    };
    let mut config = MasterConfig::new(data, start);
    config.release = args::version().to_owned();
    config.advertise = advertise;
    config.known_masters = known_masters;
    config.access.closed = flags.closed || file.closed;
    config.access.invitation = invitation;
    config.access.invite_file =
        flags.invite_file.or(file.invite_file).map(|path| local_path::resolve(&path)).transpose()?;
    config.shadow = flags.shadow || file.shadow;
    config.audit_reads = flags.audit_reads || file.audit_reads;
    if let Some(bytes) = flags.chunk_size.or(file.chunk_size) {
        config.chunk_bytes = parse_chunk_size(bytes)?;
    }
    if let Some(replication) = flags.replication.or(file.replication) {
        config.replication = replication;
    }
    if let Some(trash) = flags.trash.or(file.trash) {
        config.trash = trash;
    }
    config.check()?;
    let ignored = ineffective_bootstrap_flags(&given, &config);
    if !ignored.is_empty() {
        tracing::warn!(flags = ignored.join(" "), "ignoring flags that only apply to a new cluster");
    }
    Ok((config, listen))
}

/// Addresses at which this master's cluster may be running already: `join` from the settings file plus the
/// master's `own` address, or those of `--masters` if `join` is empty.
fn known_masters(top: &args::TopSettings, join: &[String], own: &str) -> Vec<String> {
    let of_commands = || top.masters.iter().flat_map(|masters| masters.split_whitespace()).map(str::to_owned);
    if join.is_empty() { of_commands().collect() } else { [join, &[own.to_owned()]].concat() }
}

/// The given flags that have no effect because the cluster exists already.
fn ineffective_bootstrap_flags(given: &[(&'static str, bool)], config: &MasterConfig) -> Vec<&'static str> {
    let makes_a_cluster = config.start == Start::Bootstrap && !identity::has_started(&config.data);
    let ignored = given.iter().filter(|(_, given)| *given && !makes_a_cluster);
    ignored.map(|(flag, _)| *flag).collect()
}

/// Settings of a chunkserver, and the address to listen on.
pub(crate) fn chunkserver_settings(
    top: &args::TopSettings,
    flags: args::Chunkserver,
) -> Result<(ChunkserverConfig, String)> {
    let file =
        ChunkserverFile::parse(read_settings_file(flags.config.as_deref(), top, ProgramKind::Chunkserver)?)?;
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
    config.add_disks = flags.add_disks || file.add_disks;
    if let Some(rack) = flags.rack.or(file.rack) {
        rack.trim().clone_into(&mut config.rack);
    }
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

/// Settings of a gateway, its address for S3, and its address for metrics.
pub(crate) fn gateway_settings(
    top: &args::TopSettings,
    flags: args::Gateway,
) -> Result<(GatewayConfig, String, Option<String>)> {
    let file = GatewayFile::parse(read_settings_file(flags.config.as_deref(), top, ProgramKind::Gateway)?)?;
    let masters = first_master_list([&flags.masters, &top.masters, &file.masters])?
        .ok_or_else(|| usage_error("--masters HOST:PORT,.. is missing"))?;
    let listen =
        flags.s3.or(file.s3).ok_or_else(|| usage_error("--s3 ADDR is missing, for example --s3 :9000"))?;
    let listen = parse_bind_address("--s3", &listen)?;
    let metrics = flags.metrics.or(file.metrics);
    let metrics = metrics.map(|address| parse_bind_address("--metrics", &address)).transpose()?;
    let mut config = GatewayConfig::new(masters);
    config.token_file = first_token_file([&flags.token_file, &top.token_file, &file.token_file])?;
    if let Some(root) = flags.root.or(file.root) {
        config.root =
            FilePath::parse(root.trim()).map_err(|rule| usage_error(format!("--root {root}: {rule}")))?;
    }
    config.domains = split_names(if flags.domain.is_empty() { &file.domain } else { &flags.domain });
    config.connections = flags.connections.or(file.connections).unwrap_or(config.connections);
    config.memory = flags.memory.or(file.memory).unwrap_or(config.memory);
    config.abandoned = flags.abandoned.or(file.abandoned).unwrap_or(config.abandoned);
    let of_flags = CertificateSettings { chain: flags.tls_cert, key: flags.tls_key, names: flags.tls_names };
    let of_file = CertificateSettings { chain: file.tls_cert, key: file.tls_key, names: file.tls_names };
    config.certificate = of_flags.or(of_file).source()?;
    Ok((config, listen, metrics))
}

/// `--tls-cert`, `--tls-key` and `--tls-names`.
struct CertificateSettings {
    chain: Option<PathBuf>,
    key: Option<PathBuf>,
    names: Vec<String>,
}

impl CertificateSettings {
    fn or(self, weaker: Self) -> Self {
        if !self.names.is_empty() {
            return self;
        }
        let names = if self.chain.is_some() { Vec::new() } else { weaker.names };
        Self { chain: self.chain.or(weaker.chain), key: self.key.or(weaker.key), names }
    }

    fn source(self) -> Result<Option<CertificateSource>> {
        let names = split_names(&self.names);
        match (self.chain, self.key) {
            (None, None) if names.is_empty() => Ok(None),
            (None, None) => {
                let names =
                    parse_https_names(&names).map_err(|why| usage_error(format!("--tls-names: {why}")))?;
                Ok(Some(CertificateSource::Cluster { names }))
            }
            _ if !names.is_empty() => Err(usage_error("give either tls-names, or tls-cert and tls-key")),
            (None, Some(_)) => {
                Err(usage_error("--tls-key needs --tls-cert FILE, the certificate of this key"))
            }
            (Some(chain), key) => {
                let key = local_path::resolve(key.as_ref().unwrap_or(&chain))?;
                Ok(Some(CertificateSource::Files { chain: local_path::resolve(&chain)?, key }))
            }
        }
    }
}

/// Parses an address of this machine to listen on. `:9000` means all its addresses.
fn parse_bind_address(flag: &str, text: &str) -> Result<String> {
    match text.trim() {
        port if port.starts_with(':') => address::parse(flag, &format!("*{port}")).map(|_| port.to_owned()),
        address => address::parse(flag, address),
    }
}

/// Parses a text as the settings file of each program: for fuzzing.
#[cfg(test)]
pub(crate) fn parse_any(text: &str) -> [bool; 4] {
    let file = |program| SettingsFile::parse(text, String::new(), program, false);
    [
        file(ProgramKind::Commands).and_then(ClientFile::parse).is_ok(),
        file(ProgramKind::Master).and_then(MasterFile::parse).is_ok(),
        file(ProgramKind::Chunkserver).and_then(ChunkserverFile::parse).is_ok(),
        file(ProgramKind::Gateway).and_then(GatewayFile::parse).is_ok(),
    ]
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

/// Parses the address of a server and the one that it announces. Other servers must be able to connect to the latter.
fn parse_listen_and_advertise(listen: &str, advertise: Option<&str>) -> Result<(String, Option<String>)> {
    let listen = address::parse("--listen", listen)?;
    let Some(advertise) = advertise else {
        address::require_advertise_if_wildcard(&listen, &listen)?;
        return Ok((listen, None));
    };
    Ok((listen, Some(address::parse_reachable("--advertise", advertise)?)))
}
