//! Finds the master that leads instead of one that doesn't answer, so that no call waits long for one address.

use std::time::Duration;

use gfs_types::pb;

use super::{Master, MasterChannel};

/// Time limit of one question.
const QUESTION_TIMEOUT: Duration = super::NEXT_LEADER_TIMEOUT.saturating_mul(2);
/// Pause after a failed question. Masters of older releases refuse it at once.
const PAUSE: Duration = Duration::from_millis(200);
/// Number of masters that are asked at once. One of them answers even if two more are silent.
const ASKED_MAX: usize = 3;

impl MasterChannel {
    /// Waits until a master confirms that another one than `suspect` leads. That one then gets the next call. All
    /// waiting calls share one search at a time.
    pub(super) async fn until_another_leads(&self, suspect: &str) {
        loop {
            let mut found = self.successor.subscribe();
            if !self.begin_search(suspect) || found.changed().await.is_err() {
                return std::future::pending().await;
            }
            if found.borrow().as_deref().is_some_and(|leader| leader != suspect) {
                return;
            }
        }
    }

    /// Asks the next masters, unless a search is under way. Returns false if there is none to ask.
    fn begin_search(&self, suspect: &str) -> bool {
        let mut shared = self.shared.lock();
        // The masters may know the suspect by another name, and would then name it as its own successor.
        if !shared.members.contains(suspect) {
            return false;
        }
        if shared.is_searching {
            return true;
        }
        shared.turn = shared.turn.wrapping_add(1);
        let others: Vec<&String> = shared.members.iter().filter(|member| *member != suspect).collect();
        let in_turn = others.iter().cycle().skip(shared.turn.checked_rem(others.len()).unwrap_or(0));
        let asked: Vec<Master> =
            in_turn.take(others.len().min(ASKED_MAX)).filter_map(|other| shared.master(other)).collect();
        if asked.is_empty() {
            return false;
        }
        shared.is_searching = true;
        // A task of its own: the calls that wait for the answer come and go.
        tokio::spawn(self.clone().search(asked, suspect.to_owned()));
        true
    }

    /// Ends with the first answer. `asked` must not be empty.
    async fn search(self, asked: Vec<Master>, instead_of: String) {
        let ask = |master: Master| {
            let request = pb::NextLeaderRequest { instead_of: instead_of.clone() };
            Box::pin(async move { master.masters().next_leader(request).await })
        };
        let first_answer = futures::future::select_ok(asked.into_iter().map(ask));
        let leader = match tokio::time::timeout(QUESTION_TIMEOUT, first_answer).await {
            Ok(Ok((reply, _))) => Some(reply.into_inner().leader).filter(|leader| !leader.is_empty()),
            Ok(Err(_)) | Err(_) => {
                tokio::time::sleep(PAUSE).await;
                None
            }
        };
        let mut shared = self.shared.lock();
        let leader = leader.filter(|leader| shared.add(&self.environment.net, leader).is_ok());
        if leader.is_some() {
            shared.leader.clone_from(&leader);
        }
        shared.is_searching = false;
        self.successor.send_replace(leader);
    }
}
