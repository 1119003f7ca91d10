//! The settings of `gfs single`, from its flags and variables, or from those of MinIO.
//!
//! May use: nothing beside it.

#[cfg(test)]
mod tests;
mod variables;

use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;

pub(crate) use self::variables::{Variables, WantedBucket, WantedConsole, WantedKey, is_variable_of_single};
use crate::args::{self, LogFormat};
use crate::exit::usage_error;
use crate::values::{address, local_path};

pub(crate) const DATA_DEFAULT: &str = "/data";
const S3_DEFAULT: &str = ":9000";
/// Where compose files for Bitnami's image of MinIO mount their volume. They have no command that names it.
const BITNAMI_DATA: &str = "/bitnami/minio/data";

#[derive(Debug)]
pub(crate) struct SingleSettings {
    pub(crate) data: PathBuf,
    pub(crate) master: ServerAddress,
    pub(crate) chunkserver: ServerAddress,
    /// `None` leaves it to the settings file.
    pub(crate) scrub_period: Option<Duration>,
    pub(crate) gateway: args::Gateway,
    pub(crate) key: WantedKey,
    pub(crate) buckets: Vec<WantedBucket>,
    pub(crate) console: Option<WantedConsole>,
    pub(crate) ignored: Vec<IgnoredSetting>,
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
    let args::Single { data, advertise, master_port, chunkserver_port, scrub_period, mut gateway, minio } =
        flags;
    if !gateway.masters.is_empty() || gateway.token_file.is_some() {
        return Err(usage_error(
            "`gfs single` runs its own cluster: leave out --masters and --token-file, or run `gfs gateway`",
        ));
    }
    if master_port == chunkserver_port {
        return Err(usage_error("--master-port and --chunkserver-port must differ"));
    }
    variables.add_from_file()?;
    let data = choose_data_directory(data.map_or(minio.directories, |data| vec![data]), &mut variables)?;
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
    let scrub_period = scrub_period.or(variables.take_scrub_period()?);
    let console = variables.take_console(minio.console_address, minio.console_url);
    let ignored = variables.into_ignored();
    let host = advertise.as_deref().map_or("127.0.0.1", str::trim);
    let (master, chunkserver) = (server_address(host, master_port)?, server_address(host, chunkserver_port)?);
    Ok(SingleSettings { data, master, chunkserver, scrub_period, gateway, key, buckets, console, ignored })
}

/// MinIO makes `CAs` by itself. A missing directory, or one with other files, is a mistake that must not turn TLS off.
fn has_no_certificate(directory: &Path) -> bool {
    directory
        .read_dir()
        .is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(|entry| entry.file_name() == "CAs")))
}

fn choose_data_directory(mut given: Vec<PathBuf>, variables: &mut Variables) -> Result<PathBuf> {
    if given.is_empty() {
        let named = variables.take("MINIO_VOLUMES").or_else(|| variables.take("MINIO_DATA_DIR"));
        given.extend(named.iter().flat_map(|text| text.split_whitespace()).map(PathBuf::from));
    }
    let means_several = |path: &Path| ["...", "://"].iter().any(|sign| path.to_string_lossy().contains(sign));
    match given.as_slice() {
        [] if Path::new(BITNAMI_DATA).is_dir() => Ok(BITNAMI_DATA.into()),
        [] => Ok(DATA_DEFAULT.into()),
        [one] if one.as_os_str().is_empty() => Err(usage_error("--data DIR is empty")),
        [one] if !means_several(one) => Ok(std::path::absolute(local_path::resolve_directory(one)?)?),
        _ => Err(usage_error(
            "gfs has no erasure sets of several drives or hosts: write `single --data /data` with one directory, and add \
             servers later (docs/run/single.md)",
        )),
    }
}

/// A server listens on all addresses, unless it announces one of loopback.
fn server_address(host: &str, port: u16) -> Result<ServerAddress> {
    let bare = host.trim_matches(['[', ']']);
    let is_version_6 = bare.parse::<Ipv6Addr>().is_ok();
    if bare.contains([':', '/']) && !is_version_6 {
        return Err(usage_error(format!(
            "--advertise {host}: write only the name or address; --master-port and --chunkserver-port choose the ports"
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
