//! The options of a client.

use std::time::Duration;

use gfs_types::{Error, Result, pb};

/// Default number of 1 MiB pieces in flight for one stream. Measurements showed that 4 to 8 fill a fast network,
/// and that more only cause CPU cache misses.
const WINDOW_DEFAULT: usize = 8;
/// Maximum number of 1 MiB pieces in flight for one stream.
const WINDOW_MAX: usize = 64;
const _: () = assert!(WINDOW_DEFAULT <= WINDOW_MAX);
/// Default of [`Options::patience`].
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// Where the data of a write or append must be before it is acknowledged (promise P2).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Durability {
    /// On the disk of every replica.
    #[default]
    Synced,
    /// At least in the page cache of every replica, as in GFS. The data can be lost if all replicas lose
    /// power.
    Replicated,
}

impl From<Durability> for pb::Durability {
    fn from(durability: Durability) -> Self {
        match durability {
            Durability::Synced => Self::Synced,
            Durability::Replicated => Self::Replicated,
        }
    }
}

/// Options of a client. The defaults suit most programs.
#[derive(Clone, Debug)]
pub struct Options {
    /// A call gives up after this time without progress. A transfer that keeps moving never gives up.
    pub patience: Duration,
    /// Durability of writes and appends.
    pub durability: Durability,
    /// How many units of 1 MiB one reading or writing stream may have in flight, from 1 to 64. This bounds
    /// the stream's memory.
    pub window: usize,
    /// Address of this host without the port, written as in the address of its chunkserver. Replicas on this
    /// host are read first. With `None`, the client recognises this host's addresses and name.
    pub host: Option<String>,
    /// How old the answer to a lookup (stat, list, locations) may be. With zero, every lookup goes to the
    /// leader. Otherwise any master or shadow whose state is recent enough answers, even if there is no
    /// leader. After a newer state, a client never sees an older one (promise P8). Chunkservers then also serve
    /// file data for that long after they have lost the leader.
    pub max_staleness: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            patience: TIMEOUT_DEFAULT,
            durability: Durability::default(),
            window: WINDOW_DEFAULT,
            host: None,
            max_staleness: Duration::ZERO,
        }
    }
}

impl Options {
    pub(crate) fn validate(self) -> Result<Self> {
        if self.window == 0 || self.window > WINDOW_MAX {
            return Err(Error::bad_argument(format!(
                "the option `window` is {}, but must be from 1 to {WINDOW_MAX}",
                self.window
            )));
        }
        if self.patience.is_zero() {
            return Err(Error::bad_argument("the option `patience` (the timeout) must be greater than zero"));
        }
        Ok(self)
    }
}
