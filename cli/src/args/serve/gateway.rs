//! The arguments of `gfs gateway`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::args::{LogFormat, parse_log_format};
use crate::values::units::{parse_bytes, parse_number, parse_unambiguous_duration};

const GATEWAY_HELP: &str = "\
Buckets are the directories in --root, and keys are the paths below them. A gateway stores nothing itself: start as many as you want.
Requests need a key, which `gfs key create` makes. docs/use/s3.md has the settings for aws, rclone, Python and others.

Examples:
  gfs gateway --s3 :9000
  gfs gateway --s3 127.0.0.1:9000 --root /s3 --metrics :9001
  gfs gateway --s3 :9443 --tls-cert /etc/ssl/s3.pem --tls-key /etc/ssl/s3.key";

#[derive(Args, Debug, Default)]
#[command(after_help = GATEWAY_HELP)]
pub(crate) struct Gateway {
    /// Address for S3: HOST:PORT, or :PORT for every address of this machine
    #[arg(long, value_name = "ADDR")]
    pub(crate) s3: Option<String>,
    /// The address for S3 if no flag or settings file gives one. Only `gfs single` has one.
    #[arg(skip)]
    pub(crate) s3_default: Option<&'static str>,
    /// Address for /metrics and /healthz [default: none]
    #[arg(long, value_name = "ADDR")]
    pub(crate) metrics: Option<String>,
    /// The directory whose subdirectories are the buckets [default: /]
    #[arg(long, value_name = "PATH")]
    pub(crate) root: Option<String>,
    /// Domain whose subdomains are buckets, as in bucket.s3.example.com
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    pub(crate) domain: Vec<String>,
    /// Speak HTTPS with this certificate and its chain, in PEM; it is read again when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The key of --tls-cert, in PEM [default: the same file]
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Speak HTTPS with a certificate of the cluster for these host names and addresses
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', conflicts_with_all = ["tls_cert", "tls_key"])]
    pub(crate) tls_names: Vec<String>,
    /// Largest number of connections [default: 1000]
    #[arg(long, value_name = "N", value_parser = parse_number::<usize>)]
    pub(crate) connections: Option<usize>,
    /// Memory for the data of all transfers [default: 192MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) memory: Option<u64>,
    /// Remove uploads that have not changed for this long [default: 7d]
    #[arg(long, value_name = "TIME", value_parser = parse_unambiguous_duration)]
    pub(crate) abandoned: Option<Duration>,
    /// Format of the log: text or json [default: text]
    #[arg(long, value_name = "FORMAT", value_parser = parse_log_format)]
    pub(crate) log: Option<LogFormat>,
    /// Addresses of masters [env: GFS_MASTERS]
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) masters: Vec<String>,
    /// File with the gateway's token for a closed cluster [default: ~/.config/gfs/token, /etc/gfs/token] [env:
    /// GFS_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// TOML file with these settings [env: GFS_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}
