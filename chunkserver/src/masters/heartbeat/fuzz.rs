//! A master whose answers come from a fuzz target.

use std::sync::Arc;

use gfs_proto::leader::MasterChannel;
use gfs_proto::{Result, pb};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{MasterConnection, MasterList, ServerInfo};
use crate::masters::master_list::SilenceMonitor;
use crate::masters::registration::RegistrationStatus;
use crate::state::groups::Groups;
use crate::state::server::Chunkserver;

/// The state kept for one master, without a connection.
pub(crate) struct FakeMasterConnection {
    master: MasterConnection,
    /// Keeps the channel open; never read.
    _received_lists: mpsc::Receiver<MasterList>,
}

impl FakeMasterConnection {
    /// A master that has been told nothing yet.
    pub(crate) fn new(server: &Arc<Chunkserver>) -> Result<Self> {
        let (master_lists, received_lists) = mpsc::channel(1);
        let registration = Arc::new(RegistrationStatus::new(CancellationToken::new(), 1, server.now()));
        let (rack, release) = (String::new(), String::new());
        let masters = MasterChannel::new(&server.environment, &["m:1".to_owned()])?;
        let (address, boot, cluster) = ("s:1".into(), [0; 16], Arc::default());
        let groups = Groups::new(server.clone());
        let info = ServerInfo {
            groups,
            address,
            rack,
            release,
            boot,
            registration,
            masters,
            cluster,
            crash_reporter: None,
        };
        let silence_monitor = Arc::new(Mutex::new(SilenceMonitor::new(server.now())));
        Ok(Self {
            master: MasterConnection::new(server, &info, &silence_monitor, "m:1", master_lists)?,
            _received_lists: received_lists,
        })
    }
    /// Applies the answer to a registration.
    ///
    /// # Errors
    /// The answer names another server or cluster.
    pub(crate) fn handle_register_reply(&self, reply: pb::RegisterReply) -> Result<()> {
        let epoch = self.master.server.epoch();
        self.master.handle_register_reply(epoch, reply)
    }
    /// Handles the master's answer to the next batch of a report, or the failure to send the batch.
    pub(crate) fn handle_report_reply(&self, reply: Result<pb::ReportReply>) {
        let epoch = self.master.server.epoch();
        let Some(mut turn) = self.master.progress.lock().next_turn(epoch) else { return };
        let Some(batch) = turn.unanswered.take().or_else(|| self.master.make_batch(&turn)) else { return };
        let mut progress = self.master.progress.lock();
        if let (Some(_), Ok(reply)) = (progress.begin_sending(&turn, batch), reply) {
            progress.note_answer(&turn, !reply.full_report_wanted);
        }
    }

    /// Applies the answer to a heartbeat, as if the heartbeat had just been sent.
    pub(crate) fn handle_heartbeat_reply(&self, reply: pb::HeartbeatReply) {
        let sent = super::SentHeartbeat { at: self.master.server.now(), lock_marks_changed: 0 };
        self.master.handle_heartbeat_reply(sent, reply);
    }
}
