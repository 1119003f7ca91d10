//! Whether the cluster accepts this server. The first master that accepts or refuses it decides.

use std::collections::BTreeSet;
use std::time::Duration;

use gfs_proto::time::Moment;
use gfs_proto::{Error, Result};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// If the server is still not registered after `QUIET`, the reason is logged, and then again every `REMINDER`.
const QUIET: Duration = Duration::from_secs(5);
const REMINDER: Duration = Duration::from_secs(30);

/// The masters' answers to this server's registration. Until a master has accepted it, the server shuts down if
/// its directory belongs to another server, or if all configured masters belong to another cluster. Once accepted,
/// it shuts down only if it runs on a copy of another live server's directory.
#[derive(Debug)]
pub(crate) struct RegistrationStatus {
    /// Locked for a few instructions only.
    state: Mutex<State>,
    end: CancellationToken,
    /// Number of masters that the operator configured.
    masters: usize,
}

#[derive(Debug)]
struct State {
    /// Whether the cluster accepts the server. `None` until a master has answered.
    answer: Option<Result<()>>,
    /// The configured masters that belong to another cluster. One of them is no reason to stop: it may have been
    /// started with an empty directory by mistake.
    foreign_masters: BTreeSet<String>,
    /// When to log again that the server is not registered.
    remind_at: Moment,
}

impl RegistrationStatus {
    /// The state before the first answer. A refusal cancels `end`.
    pub(crate) fn new(end: CancellationToken, masters: usize, now: Moment) -> Self {
        let state = State { answer: None, foreign_masters: BTreeSet::new(), remind_at: now.plus(QUIET) };
        Self { state: Mutex::new(state), end, masters }
    }

    pub(crate) fn record_answer(&self, outcome: &Result<()>, master: &str, now: Moment) {
        let mut state = self.state.lock();
        match outcome {
            Ok(()) => {
                state.answer.get_or_insert(Ok(()));
            }
            // Stop at once: only a master of this server's own cluster answers with this error, so the refusal is
            // final.
            Err(error @ Error::BadArgument { .. }) => {
                tracing::error!(master, %error, "a master refused this chunkserver");
                state.answer = Some(Err(error.clone()));
                self.end.cancel();
            }
            Err(error @ Error::WrongCluster { .. })
                if state.foreign_masters.insert(master.to_owned())
                    && state.foreign_masters.len() < self.masters =>
            {
                tracing::warn!(master, %error, "a master belongs to another cluster: asking the others");
            }
            Err(Error::WrongCluster { .. }) if state.foreign_masters.len() < self.masters => {}
            Err(error @ (Error::WrongCluster { .. } | Error::WrongServer { .. })) => {
                let advice = match matches!(error, Error::WrongServer { .. }) {
                    true => {
                        ": its id belongs to another chunkserver. If the masters were restored from a backup, run \
                        `gfs detach-disk` on each of its directories, and start it again"
                    }
                    false => "",
                };
                tracing::error!(master, %error, "a master refused this chunkserver{advice}");
                if state.answer.get_or_insert_with(|| Err(error.clone())).is_err() {
                    self.end.cancel();
                }
            }
            Err(error) if state.answer.is_none() && now >= state.remind_at => {
                tracing::warn!(master, %error, "no master has registered this chunkserver yet");
                state.remind_at = now.plus(REMINDER);
            }
            Err(_) => {}
        }
    }

    /// Fails with the masters' error if they refused the server.
    pub(crate) fn outcome(&self) -> Result<()> {
        self.state.lock().answer.clone().unwrap_or(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The outcome after these answers of one master, and whether the server has to stop.
    fn after(answers: &[Result<()>]) -> (bool, bool) {
        after_all(1, &answers.iter().map(|answer| ("m", answer.clone())).collect::<Vec<_>>())
    }

    /// Like [`after`], with this number of configured masters and the master of each answer.
    fn after_all(masters: usize, answers: &[(&str, Result<()>)]) -> (bool, bool) {
        let end = CancellationToken::new();
        let welcome = RegistrationStatus::new(end.clone(), masters, Moment::default());
        answers.iter().for_each(|(master, answer)| welcome.record_answer(answer, master, Moment::default()));
        (welcome.outcome().is_ok(), end.is_cancelled())
    }

    #[test]
    fn refusal_by_another_cluster_stops_only_new_servers() {
        let wrong = || Err(Error::WrongCluster { ours: "a".into(), theirs: "b".into() });
        let no_leader = || Err(Error::unavailable("no leader"));
        assert_eq!(after(&[no_leader(), Ok(()), wrong()]), (true, false));
        assert_eq!(after(&[no_leader(), wrong()]), (false, true));
    }

    #[test]
    fn single_master_of_another_cluster_stops_no_server() {
        let wrong = || Err(Error::WrongCluster { ours: "a".into(), theirs: "b".into() });
        assert_eq!(after_all(3, &[("a", wrong()), ("a", wrong()), ("a", wrong())]), (true, false));
        assert_eq!(after_all(3, &[("a", wrong()), ("b", Ok(())), ("c", wrong())]), (true, false));
        assert_eq!(after_all(2, &[("a", wrong()), ("b", wrong())]), (false, true));
    }

    #[test]
    fn server_on_a_copied_directory_stops_if_refused() {
        let copy = || Err(Error::bad_argument("a copy"));
        assert_eq!(after(&[copy()]), (false, true));
        assert_eq!(after(&[Ok(()), copy()]), (false, true));
    }
}
