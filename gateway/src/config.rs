//! The settings of a gateway, and how it connects to the cluster.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use gfs_client::fs::{Cause, Connect, Gfs};
use gfs_proto::path::FilePath;
use gfs_proto::pb::DriveProblem;
use tokio::sync::watch;

use crate::policy::network::Network;
use crate::transfer::memory_pool::{MEMORY_BYTES_MIN, WINDOW};

/// About how long S3 clients wait for an answer to begin.
pub(crate) const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request waits for the cluster.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
/// How long a conditional change waits for the cluster, see `ObjectStore::long_timeout_fs`.
pub(crate) const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// Each removal is a line in the audit log, which this rate fills in half a day.
const EXPIRY_RATE: NonZeroU32 = NonZeroU32::new(100).unwrap();
const _: () = assert!(
    TIMEOUT.as_secs() < CLIENT_TIMEOUT.as_secs() && CLIENT_TIMEOUT.as_secs() < LONG_TIMEOUT.as_secs()
);

/// The drives of `gfs single` that don't work, as they change.
#[derive(Clone, Debug)]
pub struct DriveProblems(pub watch::Receiver<Vec<DriveProblem>>);

impl PartialEq for DriveProblems {
    fn eq(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl Eq for DriveProblems {}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub masters: Vec<String>,
    /// The file with the gateway's token. With `None`, the SDK looks in its default token files.
    pub token_file: Option<PathBuf>,
    /// Copies of that file on other disks. Each connection for a user reads the token again.
    pub token_copies: Vec<PathBuf>,
    /// The directory whose subdirectories are the buckets.
    pub root: FilePath,
    /// Domains whose subdomains are buckets.
    pub domains: Vec<String>,
    /// Uploads that have not changed for this long are removed.
    pub abandoned: Duration,
    /// How many objects lifecycles remove in a second at most.
    pub expiry_rate: NonZeroU32,
    /// Whether lifecycles go beyond that rate while they have a backlog.
    pub expiry_follows_backlog: bool,
    pub connections: usize,
    /// The gateway tells them to the masters.
    pub drive_problems: Option<DriveProblems>,
    /// Memory for the bodies of all requests, in bytes.
    pub memory: u64,
    /// With a certificate the gateway speaks HTTPS, else HTTP.
    pub certificate: Option<CertificateSource>,
    /// The oldest version that HTTPS accepts.
    pub tls_min: TlsVersion,
    pub cors: CorsDefault,
    /// Whether the operator declares that all disks of the cluster are encrypted. Only then is `AES256` confirmed.
    pub disks_encrypted: bool,
    /// The peers whose `X-Forwarded-For` and `X-Forwarded-Proto` policies believe.
    pub proxies: Vec<Network>,
    /// The URLs of web UIs with a login. Answers that may have the origin of one are sandboxed.
    pub web_ui_urls: Vec<String>,
}

impl Config {
    pub fn new(masters: Vec<String>) -> Self {
        Self {
            masters,
            token_file: None,
            token_copies: Vec::new(),
            root: FilePath::root(),
            domains: Vec::new(),
            abandoned: Duration::from_secs(7 * 86_400),
            expiry_rate: EXPIRY_RATE,
            expiry_follows_backlog: false,
            connections: 1000,
            memory: 192 << 20,
            certificate: None,
            tls_min: TlsVersion::V1_2,
            cors: CorsDefault::Signed,
            disks_encrypted: false,
            proxies: Vec::new(),
            web_ui_urls: Vec::new(),
            drive_problems: None,
        }
    }

    /// The token file, or a copy of it if its disk has failed.
    pub fn readable_token_file(&self) -> Option<&PathBuf> {
        let mut files = self.token_file.iter().chain(&self.token_copies);
        files
            .find(|file| self.token_copies.is_empty() || std::fs::read(file).is_ok())
            .or(self.token_file.as_ref())
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.certificate.is_some() { "https" } else { "http" }
    }

    pub(crate) fn validate(&self) -> Result<(), Cause> {
        if self.memory < MEMORY_BYTES_MIN {
            return Err(Cause::bad_argument(format!(
                "{} bytes of memory are not enough for the gateway: at least {MEMORY_BYTES_MIN} bytes are needed",
                self.memory
            )));
        }
        if self.connections == 0 {
            return Err(Cause::bad_argument("the maximum number of connections is 0: at least 1 is needed"));
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TlsVersion {
    V1_2,
    V1_3,
}

/// Which requests other websites may send to a bucket that has no CORS rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CorsDefault {
    Signed,
    All,
}

/// Where a gateway gets its certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CertificateSource {
    /// Files in PEM. Both may be the same file.
    Files { chain: PathBuf, key: PathBuf },
    /// Issued by the cluster's certificate authority, for these host names and addresses.
    Cluster { names: Vec<String> },
}

pub(crate) fn connect(config: &Config, timeout: Duration) -> Connect {
    let connect = Gfs::connect(&config.masters).patience(timeout).window(WINDOW).write_buffer(config.memory);
    config.readable_token_file().into_iter().fold(connect, Connect::token_file)
}
