//! The settings of `gfs single`, from its flags and variables, or from those of MinIO.
//!
//! May use: nothing beside it.

pub(crate) mod drives;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use gfs_proto::size::PAYLOAD_BYTES_MAX;

pub(crate) use self::drives::Redundancy;
use self::variables::ACCESS_FILE_NAME;
pub(crate) use self::variables::{Variables, WantedBucket, WantedConsole, WantedKey, is_variable_of_single};
use crate::args::{self, LogFormat};
use crate::exit::usage_error;
use crate::values::address;

pub(crate) const DATA_DEFAULT: &str = "/data";
const S3_DEFAULT: &str = ":9000";
/// Where compose files for Bitnami's image of MinIO mount their volume. They have no command that names it.
const BITNAMI_DATA: &str = "/bitnami/minio/data";

#[derive(Debug)]
pub(crate) struct SingleSettings {
    pub(crate) drives: Vec<WantedDrive>,
    pub(crate) empty_drives: args::EmptyDrives,
    /// `None` leaves it to the settings file.
    pub(crate) scrub_period: Option<Duration>,
    /// For each chunkserver. `None` leaves it to the settings file.
    pub(crate) buffer_bytes: Option<u64>,
    pub(crate) gateway: args::Gateway,
    pub(crate) key: WantedKey,
    pub(crate) buckets: Vec<WantedBucket>,
    pub(crate) private_buckets: bool,
    pub(crate) access_file: Option<PathBuf>,
    pub(crate) console: Option<WantedConsole>,
    pub(crate) ignored: Vec<IgnoredSetting>,
}

/// A directory, and the addresses of the servers that use it.
#[derive(Clone, Debug)]
pub(crate) struct WantedDrive {
    pub(crate) path: PathBuf,
    pub(crate) master: Option<ServerAddress>,
    pub(crate) chunkserver: ServerAddress,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ServerAddress {
    pub(crate) listen: String,
    pub(crate) advertise: String,
}

/// A flag or variable that has no effect. Its value may be a secret, so it is not kept.
#[derive(Debug)]
pub(crate) struct IgnoredSetting {
    pub(crate) name: String,
    pub(crate) advice: &'static str,
}

pub(crate) fn single_settings(flags: args::Single, mut variables: Variables) -> Result<SingleSettings> {
    let args::Single { mut gateway, minio, .. } = flags;
    if !gateway.masters.is_empty() || gateway.token_file.is_some() {
        return Err(usage_error(
            "`gfs single` runs its own cluster: leave out --masters and --token-file; to serve an existing cluster, run `gfs gateway` instead",
        ));
    }
    variables.add_from_file()?;
    let paths = choose_drives([flags.data, minio.directories].concat(), &mut variables)?;
    let buffer_bytes = flags.buffer.map(|bytes| divide_buffer(bytes, paths.len() as u64)).transpose()?;
    gateway.s3 = gateway.s3.or(minio.address).or_else(|| variables.take_s3_address());
    gateway.s3_default = Some(S3_DEFAULT);
    if gateway.domain.is_empty() {
        gateway.domain.extend(variables.take("MINIO_DOMAIN"));
    }
    if minio.anonymous {
        variables.ignore("--anonymous", "logs contain paths and addresses, but no secrets");
    }
    if minio.certs_dir.as_deref().is_some_and(has_no_certificate) {
        variables.ignore(
            "--certs-dir",
            "it is empty, so S3 is served WITHOUT TLS; add public.crt and private.key",
        );
    } else if let Some(directory) = minio.certs_dir {
        gateway.tls_cert = Some(directory.join("public.crt"));
        gateway.tls_key = Some(directory.join("private.key"));
    }
    gateway.log = gateway.log.or(minio.json.then_some(LogFormat::Json));
    let (key, buckets) = (variables.take_key()?, variables.take_buckets()?);
    let scrub_period = flags.scrub_period.or(variables.take_scrub_period()?);
    let console = variables.take_console(minio.console_address, minio.console_url);
    // Objects are sandboxed where they could get at the web UI's logins.
    gateway.web_ui_url.extend(console.iter().filter_map(|console| Some(console.url.as_ref()?.to_string())));
    let private_buckets = variables.take_private_buckets()? || flags.private_buckets;
    let access_file = flags.access_file.or(variables.take(ACCESS_FILE_NAME).map(PathBuf::from));
    let ignored = variables.into_ignored();
    let host = flags.advertise.as_deref().map_or("127.0.0.1", str::trim);
    let masters =
        server_addresses(host, "--master-port", flags.master_port, Redundancy::of(paths.len()).masters)?;
    let chunkservers = server_addresses(host, "--chunkserver-port", flags.chunkserver_port, paths.len())?;
    let mut taken = BTreeSet::new();
    if let Some(twice) =
        masters.iter().chain(&chunkservers).find(|address| !taken.insert(address.listen.clone()))
    {
        return Err(usage_error(format!(
            "two servers would listen on {}: change --master-port or --chunkserver-port",
            twice.listen
        )));
    }
    let mut masters = masters.into_iter();
    let drives = std::iter::zip(paths, chunkservers)
        .map(|(path, chunkserver)| WantedDrive { path, master: masters.next(), chunkserver })
        .collect();
    Ok(SingleSettings {
        drives,
        empty_drives: flags.empty_drives,
        scrub_period,
        buffer_bytes,
        gateway,
        key,
        buckets,
        private_buckets,
        access_file,
        console,
        ignored,
    })
}

fn divide_buffer(bytes: u64, drives: u64) -> Result<u64> {
    let least = drives * u64::from(PAYLOAD_BYTES_MAX);
    if bytes < least {
        return Err(usage_error(format!(
            "--buffer is too small, because it must have room for one write for each drive: give at least {}MiB",
            least >> 20
        )));
    }
    Ok(bytes / drives)
}

/// MinIO makes `CAs` by itself. A missing directory, or one with other files, is a mistake that must not turn TLS off.
fn has_no_certificate(directory: &Path) -> bool {
    directory
        .read_dir()
        .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "CAs")))
}

fn choose_drives(mut given: Vec<PathBuf>, variables: &mut Variables) -> Result<Vec<PathBuf>> {
    if given.is_empty() {
        let named = variables.take("MINIO_VOLUMES").or_else(|| variables.take("MINIO_DATA_DIR"));
        given.extend(named.iter().flat_map(|text| text.split_whitespace()).map(PathBuf::from));
    }
    match given.as_slice() {
        [] if Path::new(BITNAMI_DATA).is_dir() => Ok(vec![BITNAMI_DATA.into()]),
        [] => Ok(vec![DATA_DEFAULT.into()]),
        given => drives::resolve_drives(given),
    }
}

/// Returns `count` addresses. If `ports` is too short, it is continued by counting up from its last port.
fn server_addresses(host: &str, flag: &str, ports: Vec<u16>, count: usize) -> Result<Vec<ServerAddress>> {
    let following = (ports.last().copied().unwrap_or(u16::MAX)..=u16::MAX).skip(1);
    let ports: Vec<u16> = ports.into_iter().chain(following).take(count).collect();
    if ports.len() < count {
        return Err(usage_error(format!("{flag}: choose a lower one, as {count} ports in a row are needed")));
    }
    ports.into_iter().map(|port| server_address(host, port)).collect()
}

/// A server listens on all addresses, unless it announces one of loopback.
fn server_address(host: &str, port: u16) -> Result<ServerAddress> {
    let bare = host.trim_matches(['[', ']']);
    let is_version_6 = bare.parse::<Ipv6Addr>().is_ok();
    if bare.contains([':', '/']) && !is_version_6 {
        return Err(usage_error(format!(
            "--advertise {host}: write only the host name or IP address, without a port; --master-port and --chunkserver-port choose the ports"
        )));
    }
    let whole = if is_version_6 { format!("[{bare}]:{port}") } else { format!("{bare}:{port}") };
    let advertise = address::parse_reachable("--advertise", &whole)?;
    if bare == "localhost" || bare.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
        return Ok(ServerAddress { listen: advertise.clone(), advertise });
    }
    let all = if is_version_6 { "[::]" } else { "0.0.0.0" };
    Ok(ServerAddress { listen: format!("{all}:{port}"), advertise })
}
