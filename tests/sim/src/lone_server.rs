//! The server that the fault `LastLost` leaves alone, and whether the cluster can do without it.
//!
//! It may have applied writes that the rebooted servers never got. They are not acknowledged, but a grant makes them readable.
//! Without this server such a chunk must then wait (P3), so its disks are kept. This is decided from the stores alone: masters that
//! overlook a complete replica still fail the run.

use std::collections::BTreeMap;
use std::rc::Rc;

use gfs_chunkserver::store::{ReplicaState, Store};
use gfs_proto::id::{ChunkHandle, ChunkVersion, Serial};

use crate::hosts::{Role, Server, Servers};

/// An adopted version, and the last mutation since.
type Point = (ChunkVersion, Serial);

fn point_of(replica: &ReplicaState) -> Point {
    (replica.adopted, replica.serial)
}

pub(crate) struct LoneServer {
    pub(crate) server: Rc<Server>,
    last_writes: BTreeMap<ChunkHandle, Point>,
    /// The last writes that it has taken into a later version.
    adopted_writes: BTreeMap<ChunkHandle, Point>,
}

impl LoneServer {
    pub(crate) fn new(server: Rc<Server>) -> Self {
        Self { server, last_writes: BTreeMap::new(), adopted_writes: BTreeMap::new() }
    }

    /// Must be called at each step, because an adoption resets the count of mutations.
    pub(crate) fn observe(&mut self) {
        for replica in self.server.store.borrow().iter().flat_map(Store::list) {
            if replica.serial.raw() > 0 {
                self.last_writes.insert(replica.handle, point_of(&replica));
            } else if let Some(write) = self.last_writes.remove(&replica.handle) {
                self.adopted_writes.insert(replica.handle, write);
            }
        }
    }

    /// The chunks with a readable write that no other server has. `None` while another chunkserver is down.
    pub(crate) fn chunks_that_need_it(&self, servers: &Servers) -> Option<Vec<ChunkHandle>> {
        let mut newest = BTreeMap::<ChunkHandle, Point>::new();
        for other in servers.of(Role::Chunkserver).filter(|other| !Rc::ptr_eq(other, &self.server)) {
            for replica in other.store.borrow().as_ref()?.list().iter().filter(|replica| !replica.partial) {
                let point = newest.entry(replica.handle.chunk()).or_default();
                *point = point_of(replica).max(*point);
            }
        }
        let is_lacking = |(handle, (version, serial)): &(&ChunkHandle, &Point)| {
            newest.get(handle).is_some_and(|other| other.0 == *version && other.1 < *serial)
        };
        Some(self.adopted_writes.iter().filter(is_lacking).map(|(handle, _)| *handle).collect())
    }
}
