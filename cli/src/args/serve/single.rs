//! The arguments of `gfs single` and `gfs health`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, Args};
use gfs_page::PublicUrl;

use super::gateway::Gateway;
use crate::values::units::{parse_bytes, parse_number, parse_scrub_period};

const SINGLE_HELP: &str = "\
The cluster is secured, and can grow later: see docs/run/single.md. On one drive it keeps one replica of each file. On three or \
more it uses replicas and erasure coding, and rebuilds a drive that you replace with an empty one. The command also takes the \
flags of `gfs gateway`, such as --domain and --tls-cert. Without a secret it makes one, and prints it once.

Environment:
  GFS_S3_KEY      id of the key that may do everything; or MINIO_ROOT_USER
  GFS_S3_SECRET   its secret; or MINIO_ROOT_PASSWORD. With _FILE, these four name a file
  GFS_S3_BUCKETS  buckets to make, with commas between them; or MINIO_DEFAULT_BUCKETS

Examples:
  GFS_S3_BUCKETS=photos,logs gfs single --data ~/s3 --private-buckets
  gfs single --data ~/s3 --access-file access.toml
  gfs single --data /mnt/disk{1...4} --empty-drives mounted
  gfs single --data /srv/gfs --s3 :9443 --tls-cert /etc/ssl/s3.pem
  gfs single --data /srv/gfs --advertise 10.0.0.1";

#[derive(Args, Debug)]
#[command(after_help = SINGLE_HELP, mut_args = hide_flag_of_gateway)]
pub(crate) struct Single {
    /// Directory for everything that is stored, or one for each drive, as in /data{1...4} [default: /data]
    #[arg(long, value_name = "DIR", num_args = 1..)]
    pub(crate) data: Vec<PathBuf>,
    /// Which empty directories may become one of several drives
    #[arg(long, value_name = "WHICH", value_enum, default_value_t)]
    pub(crate) empty_drives: EmptyDrives,
    /// Let other machines reach the master and the chunkserver, by this name or address [default: 127.0.0.1]
    #[arg(long, value_name = "HOST")]
    pub(crate) advertise: Option<String>,
    /// Port of the master. Those of further drives take the next ports, or those of a list with commas
    #[arg(long, value_name = "PORT", default_value = "7000", value_delimiter = ',', value_parser = parse_number::<u16>)]
    pub(crate) master_port: Vec<u16>,
    /// Port of the chunkserver. Those of further drives take the next ports, or those of a list with commas
    #[arg(long, value_name = "PORT", default_value = "7100", value_delimiter = ',', value_parser = parse_number::<u16>)]
    pub(crate) chunkserver_port: Vec<u16>,
    /// Verify every stored byte within this time [default: 30d] [env: GFS_SCRUB_PERIOD]
    #[arg(long, value_name = "TIME", value_parser = parse_scrub_period)]
    pub(crate) scrub_period: Option<Duration>,
    /// Memory of all chunkservers together for received data and for coding [default: 128MiB for each drive, or an eighth of all memory]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) buffer: Option<u64>,
    /// Close new buckets to other users, as `gfs set / private=on` does [env: GFS_PRIVATE_BUCKETS]
    #[arg(long)]
    pub(crate) private_buckets: bool,
    /// Apply this file of users, keys and buckets at each start, as `gfs access apply` does [env: GFS_ACCESS_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) access_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) gateway: Gateway,
    #[command(flatten)]
    pub(crate) minio: MinioServer,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum EmptyDrives {
    /// All but those that seem to be the mount point of a drive that is not mounted
    #[default]
    Auto,
    /// Only the root of a file system
    Mounted,
    /// All, also on the system's disk
    Any,
}

/// The arguments of `minio server`, so that its command line works.
#[derive(Args, Debug)]
pub(crate) struct MinioServer {
    #[arg(conflicts_with = "data")]
    pub(crate) directories: Vec<PathBuf>,
    #[arg(long, conflicts_with = "s3")]
    pub(crate) address: Option<String>,
    /// Serve the web UI at HOST:PORT or :PORT; log in with the root key or a token
    #[arg(long, value_name = "ADDR")]
    pub(crate) console_address: Option<String>,
    /// The address of the web UI in browsers, if it is that of a proxy or has another name
    #[arg(long, value_name = "URL")]
    pub(crate) console_url: Option<PublicUrl>,
    #[arg(long, short = 'S', conflicts_with_all = ["tls_cert", "tls_key", "tls_names"])]
    pub(crate) certs_dir: Option<PathBuf>,
    #[arg(long, conflicts_with = "log")]
    pub(crate) json: bool,
    /// gfs prints no banner anyway.
    #[arg(long = "quiet")]
    _quiet: bool,
    #[arg(long)]
    pub(crate) anonymous: bool,
    /// ETags are always those of S3.
    #[arg(long = "compat", alias = "no-compat")]
    _compat: bool,
}

/// Keeps the help short: it points to that of `gfs gateway` instead.
fn hide_flag_of_gateway(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "data" | "advertise" | "master_port" | "chunkserver_port" | "scrub_period" | "log" => flag,
        "empty_drives" | "buffer" | "console_address" | "console_url" | "private_buckets" | "access_file" => {
            flag
        }
        "proxies" => flag.help("Addresses or ranges of the proxies in front of S3 and the web UI"),
        "s3" => flag
            .help("Address for S3: HOST:PORT, or :PORT for every address of this machine [default: :9000]"),
        "config" => {
            flag.help("TOML file with the sections [gateway], [master] and [chunkserver] [env: GFS_CONFIG]")
        }
        _ => flag.hide(true),
    }
}

const HEALTH_HELP: &str = "\
The exit code is 0 if the gateway, a leading master and a chunkserver work, and else 1, as HEALTHCHECK expects. No key or token \
is needed.

Examples:
  gfs health                  in the container of `gfs single`
  gfs health --data ~/s3
  gfs health 10.0.0.7:9000    any gateway, also one with TLS";

#[derive(Args, Debug)]
#[command(after_help = HEALTH_HELP)]
pub(crate) struct Health {
    /// The S3 address of a gateway [default: that of `gfs single`]
    #[arg(value_name = "HOST:PORT", conflicts_with_all = ["data", "if_single"])]
    pub(crate) address: Option<String>,
    /// The directory of `gfs single`, or any of its drives [default: /data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Succeed if `gfs single` has never run in this directory, as in a container with another server
    #[arg(long)]
    pub(crate) if_single: bool,
}
