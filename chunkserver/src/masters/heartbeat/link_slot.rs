//! The heartbeat link to one master. It is opened in the background, because no heartbeat may wait for a handshake.

use std::time::Duration;

use gfs_proto::heartbeat_link::HeartbeatLink;
use gfs_proto::{Environment, pb};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The handshakes of all servers are spread over this time.
const SPREAD_MS: u64 = 10_000;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a master has taken no link twice in a row. It may be of an older release, or short of connections.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct LinkSlot {
    link: Mutex<Option<HeartbeatLink>>,
    wanted: Notify,
}

impl LinkSlot {
    /// `None` if the heartbeat has to go through gRPC.
    pub(super) async fn call(&self, request: &pb::HeartbeatRequest) -> Option<pb::HeartbeatReply> {
        let link = self.link.lock().take()?;
        let (link, reply) = link.call(request).await.ok()?;
        *self.link.lock() = Some(link);
        Some(reply)
    }

    /// Has a link opened if there is none. Don't call this during a heartbeat, which takes the link out of its slot.
    pub(super) fn request_link(&self) {
        if self.link.lock().is_none() {
            self.wanted.notify_waiters();
        }
    }

    pub(super) async fn open_on_request(&self, environment: &Environment, address: &str) {
        let mut has_failed = false;
        loop {
            self.wanted.notified().await;
            sleep(Duration::from_millis(environment.random.below(SPREAD_MS))).await;
            match timeout(CONNECT_TIMEOUT, HeartbeatLink::connect(&*environment.net, address)).await {
                Ok(Ok(link)) => {
                    *self.link.lock() = Some(link);
                    has_failed = false;
                }
                refusal => {
                    tracing::debug!(master = address, ?refusal, "no heartbeat link");
                    if std::mem::replace(&mut has_failed, true) {
                        sleep(REFUSAL_PAUSE).await;
                    }
                }
            }
        }
    }
}
