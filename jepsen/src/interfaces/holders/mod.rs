//! The holders of locks: tasks that use the SDK on the clients' host, and programs on two mounts, which have hosts of their own.
//! A fault can catch one of them while it has its lock.
//!
//! May use: nothing beside it.

mod program;
mod task;

use std::path::PathBuf;

use anyhow::Result;
use gfs_tests::Cluster;
use parking_lot::Mutex;
use rustix::process::Pid;
use tokio::sync::oneshot;

use crate::check::locks::{Counter, Kind, Place, Way};
use crate::hosts::{CLIENTS, Site};
use crate::interfaces::{self, Processes};

pub(crate) use program::Program;
pub(crate) use task::Task;

/// The directory of the locked files and the others. The mounts show it.
pub(crate) const ROOT: &str = "/locks";
const MOUNTS: [(Way, &str); 2] = [(Way::FirstMount, "mount-1"), (Way::SecondMount, "mount-2")];
const COUNTER_BYTES: usize = 16;

/// The name of the file that has a counter.
pub(crate) fn file_name(kind: Kind, place: Place) -> String {
    format!("{kind:?}-{place:?}").to_lowercase()
}

/// Whether a new file replaces the old one with each increment. The other counters are overwritten.
fn is_replaced(kind: Kind, place: Place) -> bool {
    (kind, place) == (Kind::Flock, Place::Other)
}

pub(crate) fn encode(Counter { count, tag }: Counter) -> Vec<u8> {
    [count.to_le_bytes(), tag.to_le_bytes()].concat()
}

fn decode(bytes: &[u8]) -> Option<Counter> {
    let (count, tag) = (u64::from_le_bytes(*bytes.first_chunk()?), u64::from_le_bytes(*bytes.last_chunk()?));
    (bytes.len() == COUNTER_BYTES).then_some(Counter { count, tag })
}

/// A host on which clients take locks.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) name: &'static str,
    pub(crate) way: Way,
    pub(crate) mount: Option<Mount>,
}

#[derive(Clone, Debug)]
pub(crate) struct Mount {
    pub(crate) point: PathBuf,
    pub(crate) process: Pid,
}

/// A holder that has read a counter. It writes the next value when this is dropped.
pub(crate) type Caught = oneshot::Sender<()>;

pub(crate) struct Holders {
    pub(crate) hosts: Vec<Host>,
    /// Set while a fault waits for a holder of this way.
    trap: Mutex<Option<(Way, oneshot::Sender<Caught>)>>,
}

impl Holders {
    /// Makes [`ROOT`], and mounts it if this machine can.
    pub(crate) async fn start(cluster: &Cluster, site: &Site, processes: &mut Processes) -> Result<Self> {
        cluster.connect().await?.create_dir(ROOT).parents().await?;
        let mut hosts = vec![Host { name: CLIENTS, way: Way::Sdk, mount: None }];
        for (way, name) in MOUNTS.into_iter().filter(|_| interfaces::obstacle().is_none()) {
            let point =
                processes.mount(cluster, site, interfaces::Placed { name, host: name }, &[ROOT]).await?;
            hosts.push(Host { name, way, mount: Some(Mount { point, process: processes.id_of(name)? }) });
        }
        Ok(Self { hosts, trap: Mutex::default() })
    }

    /// Stops the next holder of this way before it writes.
    pub(crate) fn catch(&self, way: Way) -> oneshot::Receiver<Caught> {
        let (trap, caught) = oneshot::channel();
        *self.trap.lock() = Some((way, trap));
        caught
    }

    /// A holder calls this between its read and its write.
    pub(crate) async fn wait_if_caught(&self, way: Way) {
        let Some((_, trap)) = self.trap.lock().take_if(|(wanted, _)| *wanted == way) else { return };
        let (caught, released) = oneshot::channel();
        // If the fault has given up, `caught` is dropped here.
        trap.send(caught).ok();
        released.await.ok();
    }
}
