//! Drops lines that openraft logs as errors although nobody has to act.

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::fields::Fields;

/// Parts of their messages. If openraft has stopped because of a fault, it logs that fault in another line.
const HARMLESS: [&str; 5] = [
    // The master stops during a call, a heartbeat or the transfer of a checkpoint.
    ": raft stopped",
    "failed to receive from RaftCore",
    " to RaftCore; when:",
    "sm::Worker may have shutdown",
    // A membership change is refused, as after a leader change. Its caller gets the error.
    " step error: ",
];

pub(super) struct DropHarmlessErrors;

impl<S: Subscriber> Layer<S> for DropHarmlessErrors {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::ERROR || !metadata.target().starts_with("openraft") {
            return true;
        }
        let message = Fields::of(event).message;
        !HARMLESS.iter().any(|part| message.contains(part))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    struct Collect(Sender<String>);

    impl<S: Subscriber> Layer<S> for Collect {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            self.0.send(Fields::of(event).message).unwrap();
        }
    }

    #[test]
    fn faults_of_openraft_are_logged_but_not_its_stop() {
        let (sender, logged) = channel();
        let subscriber = tracing_subscriber::registry().with(DropHarmlessErrors).with(Collect(sender));
        tracing::subscriber::with_default(subscriber, || {
            tracing::error!(target: "openraft::raft::raft_inner", "recv_msg: error: raft stopped");
            tracing::error!(target: "openraft::raft::raft_inner", "recv_msg: error: panicked");
            tracing::error!(target: "gfs_master", "failed: raft stopped");
        });
        let logged: Vec<String> = logged.try_iter().collect();
        assert_eq!(logged, ["recv_msg: error: panicked", "failed: raft stopped"]);
    }
}
