//! What a chunkserver knows of the leader of one group, and how it asks for a heartbeat out of turn.

use std::sync::atomic::{AtomicBool, Ordering};

use gfs_proto::pb::registry_client::RegistryClient;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

#[derive(Default)]
pub(crate) struct LeaderLink {
    /// The master that last answered as the leader.
    client: Mutex<Option<RegistryClient<Channel>>>,
    /// Whether the leader has so many servers that only a waiting client justifies an extra heartbeat.
    is_very_crowded: AtomicBool,
    urgent: watch::Sender<()>,
}

impl LeaderLink {
    pub(crate) fn set(&self, client: Option<RegistryClient<Channel>>, is_very_crowded: bool) {
        *self.client.lock() = client;
        self.is_very_crowded.store(is_very_crowded, Ordering::Relaxed);
    }

    pub(crate) fn client(&self) -> Option<RegistryClient<Channel>> {
        self.client.lock().clone()
    }

    pub(crate) fn request_heartbeat(&self) {
        self.urgent.send_replace(());
    }

    /// Readers may come soon, and a new primary can serve them only after a heartbeat answer that covers its version.
    pub(crate) fn note_activation(&self, has_writer: bool) {
        if has_writer || !self.is_very_crowded.load(Ordering::Relaxed) {
            self.request_heartbeat();
        }
    }

    pub(crate) fn heartbeat_requests(&self) -> watch::Receiver<()> {
        self.urgent.subscribe()
    }
}
