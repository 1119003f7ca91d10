//! The arguments of `gfs gateway`.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use gfs_gateway::{CorsDefault, TlsVersion};

use crate::args::layers::settings;
use crate::args::{LogFormat, parse_log_format};
use crate::values::units::{parse_bytes, parse_number, parse_rate, parse_unambiguous_duration};

const GATEWAY_HELP: &str = "\
Buckets are the directories in --root, and keys are the paths below them. A gateway stores nothing itself: start as many as you want.
Requests need a key, which `gfs key create` makes. docs/use/s3.md has the settings for aws, rclone, Python and others.

Examples:
  gfs gateway --s3 :9000
  gfs gateway --s3 127.0.0.1:9000 --root /s3 --metrics :9001
  gfs gateway --s3 :9443 --tls-cert /etc/ssl/s3.pem --tls-key /etc/ssl/s3.key";

settings! {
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
        /// Addresses or ranges of the proxies whose X-Forwarded-For and X-Forwarded-Proto policies believe
        #[arg(long, value_name = "RANGE,..", value_delimiter = ',')]
        pub(crate) proxies: Vec<String>,
        /// URL of a web UI with a login: objects that may be served on its origin can't run scripts
        #[arg(long, value_name = "URL,..", value_delimiter = ',')]
        pub(crate) web_ui_url: Vec<String>,
        /// Speak HTTPS with this certificate and its chain, in PEM; it is read again when it changes
        #[arg(long, value_name = "FILE")]
        pub(crate) tls_cert: Option<PathBuf>,
        /// The key of --tls-cert, in PEM [default: the same file]
        #[arg(long, value_name = "FILE")]
        pub(crate) tls_key: Option<PathBuf>,
        /// Speak HTTPS with a certificate of the cluster for these host names and addresses
        #[arg(long, value_name = "NAME,..", value_delimiter = ',', conflicts_with_all = ["tls_cert", "tls_key"])]
        pub(crate) tls_names: Vec<String>,
        /// Oldest version of TLS that clients may use: 1.2 or 1.3 [default: 1.2]
        #[arg(long, value_name = "VERSION", value_parser = parse_tls_version)]
        pub(crate) tls_min: Option<TlsVersion>,
        /// Which requests other websites may send to buckets without CORS rules: signed or all [default: signed]
        #[arg(long, value_name = "WHICH", value_parser = parse_cors)]
        pub(crate) cors: Option<CorsDefault>,
        /// Declare that all disks of the cluster are encrypted, so that the gateway confirms encryption at rest (AES256)
        #[arg(long)]
        pub(crate) disks_encrypted: bool,
        /// Largest number of connections [default: 1000]
        #[arg(long, value_name = "N", value_parser = parse_number::<usize>)]
        pub(crate) connections: Option<usize>,
        /// Memory for the data of all transfers [default: 192MiB]
        #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
        pub(crate) memory: Option<u64>,
        /// Remove uploads that have not changed for this long [default: 7d]
        #[arg(long, value_name = "TIME", value_parser = parse_unambiguous_duration)]
        pub(crate) abandoned: Option<Duration>,
        /// Most objects that lifecycles remove in a second [default: 100, and more while there is a backlog]
        #[arg(long, value_name = "N", value_parser = parse_rate)]
        pub(crate) expiry_rate: Option<NonZeroU32>,
        /// Format of the log: text or json [default: text]
        #[arg(long, value_name = "FORMAT", value_parser = parse_log_format)]
        pub(crate) log: Option<LogFormat>,
        /// Addresses of masters [env: GFS_MASTERS]
        #[arg(long, value_name = "ADDR,..", value_delimiter = ',')]
        pub(crate) masters: Vec<String>,
        /// File with the gateway's token for a secured cluster [default: ~/.config/gfs/token, /etc/gfs/token] [env:
        /// GFS_TOKEN_FILE]
        #[arg(long, value_name = "FILE")]
        pub(crate) token_file: Option<PathBuf>,
        /// TOML file with these settings [env: GFS_CONFIG]
        #[arg(long, value_name = "FILE")]
        pub(crate) config: Option<PathBuf>,
    }
}

fn parse_tls_version(text: &str) -> Result<TlsVersion, String> {
    match text.trim() {
        "1.2" => Ok(TlsVersion::V1_2),
        "1.3" => Ok(TlsVersion::V1_3),
        _ => Err("write 1.2 or 1.3".to_owned()),
    }
}

fn parse_cors(text: &str) -> Result<CorsDefault, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "signed" => Ok(CorsDefault::Signed),
        "all" => Ok(CorsDefault::All),
        _ => Err("write signed or all; to allow one website, use `aws s3api put-bucket-cors`".to_owned()),
    }
}
