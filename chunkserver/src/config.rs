//! Settings of a chunkserver: plain values, checked once at the start.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use gfs_proto::access::InvitationSource;
use gfs_proto::size::{PAYLOAD_BYTES_MAX, RACK_BYTES_MAX};
use gfs_proto::{Error, Result};

/// Memory for pushed data whose write has not arrived yet (GFS §3.1 step 3).
pub const BUFFER_BYTES_DEFAULT: u64 = 128 * 1024 * 1024;
const _: () = assert!(BUFFER_BYTES_DEFAULT >= PAYLOAD_BYTES_MAX as u64);
/// Every byte of a disk is verified within this time.
pub const SCRUB_PERIOD_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkserverConfig {
    /// Data directories, one for each disk.
    pub data: Vec<PathBuf>,
    /// `host:port` announced to masters, clients and other chunkservers. `None`: the listener's own address.
    pub advertise: Option<String>,
    /// Masters and shadows to contact first. The server learns the addresses of the other masters from them.
    pub masters: Vec<String>,
    /// Rack of the server: replicas of a chunk are spread over racks (GFS §4.2).
    pub rack: String,
    pub buffer_bytes: u64,
    /// Whether an empty data directory is accepted as a new disk, although other directories have data.
    pub add_disks: bool,
    /// Every byte of a disk is verified within this time. At least a second.
    pub scrub_period: Duration,
    /// Size of the call log, which the program begins (`gfs_proto::call_log::start`); `None` for no log.
    pub call_log_bytes: Option<u64>,
    /// Release and git commit of the program, which operators see in the status of the cluster.
    pub release: String,
    /// Where the server finds its invitation: the secret with which it gets its certificate from the masters.
    pub invitation: InvitationSource,
    /// The program that calls [`crate::report_end_of_chunkserver`], with its arguments; empty for none.
    pub watcher: Vec<OsString>,
}

impl ChunkserverConfig {
    pub fn new(data: impl IntoIterator<Item = impl Into<PathBuf>>, masters: Vec<String>) -> Self {
        Self {
            data: data.into_iter().map(Into::into).collect(),
            advertise: None,
            masters,
            rack: String::new(),
            buffer_bytes: BUFFER_BYTES_DEFAULT,
            add_disks: false,
            scrub_period: SCRUB_PERIOD_DEFAULT,
            call_log_bytes: None,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            invitation: InvitationSource::None,
            watcher: Vec::new(),
        }
    }

    pub fn check(&self) -> Result<()> {
        if self.data.is_empty() {
            return Err(Error::bad_argument("no data directory is given: add --data DIRECTORY,.."));
        }
        if self.masters.is_empty() {
            return Err(Error::bad_argument("no master is given: add --masters HOST:PORT,.."));
        }
        if self.scrub_period < Duration::from_secs(1) {
            return Err(Error::bad_argument("--scrub-period must be at least 1s, for example 30d"));
        }
        if self.rack.len() > RACK_BYTES_MAX || self.rack.chars().any(char::is_control) {
            return Err(Error::bad_argument("a rack name must be at most 255 bytes, without control codes"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_refused() {
        let good = ChunkserverConfig::new(["/d"], vec!["m:1".into()]);
        assert_eq!(good.check(), Ok(()));
        assert!(ChunkserverConfig { data: Vec::new(), ..good.clone() }.check().is_err());
        assert!(ChunkserverConfig { masters: Vec::new(), ..good.clone() }.check().is_err());
        assert!(ChunkserverConfig { rack: "a\nb".into(), ..good }.check().is_err());
    }
}
