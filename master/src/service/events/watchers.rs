//! Answers those who read events, and limits what they cost.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::id::EntryId;
use gfs_proto::leader::REQUEST_TIMEOUT;
use gfs_proto::{Error, Result, pb};
use gfs_raft::ReadView;
use gfs_state::events::queues::RENEWAL_PERIOD;
use gfs_state::lookup::{events, path_permissions, path_walk, permissions, read, volumes};
use gfs_state::schema::events::EventQueue;
use gfs_state::schema::reply::Denial;
use gfs_state::{Address, Entry, Rejected, View};
use parking_lot::Mutex;

use super::{EventService, describe_event, describe_position, open_queue_command, parse_position};
use crate::leader::busy_error;
use crate::service::audit::{note_lookup, note_lookup_by_id};
use crate::service::messages::refusal::Refusal;

/// How long a call waits for an event.
const WAIT: Duration = Duration::from_secs(1);
const _: () = assert!(2 * WAIT.as_millis() <= REQUEST_TIMEOUT.as_millis());
/// Maximum number of watchers at one time: each makes a call a second, and a commit may wake all of them.
const WATCHERS_MAX: usize = 1024;
/// So that one user can't shut out the others.
const WATCHERS_OF_USER_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Watchers {
    /// The calls under way, by the user's token; `None` for those who are no users.
    calls: Mutex<BTreeMap<Option<u64>, usize>>,
    /// Watchers read in turns, so that all together take at most one thread.
    turn: tokio::sync::Mutex<()>,
}

/// Counts a call until it is dropped.
struct Place<'a>(&'a Watchers, Option<u64>);

impl Watchers {
    pub(crate) fn count(&self) -> usize {
        self.calls.lock().values().sum()
    }

    fn admit(&self, token: Option<u64>) -> Result<Place<'_>> {
        let mut calls = self.calls.lock();
        if calls.values().sum::<usize>() >= WATCHERS_MAX {
            return Err(busy_error("the master", "too many clients are watching for changes"));
        }
        let own = calls.entry(token).or_default();
        if token.is_some() && *own >= WATCHERS_OF_USER_MAX {
            return Err(busy_error(
                "the master",
                "this user has too many clients that are watching for changes",
            ));
        }
        *own += 1;
        Ok(Place(self, token))
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut calls = self.0.calls.lock();
        let own = calls.entry(self.1).or_default();
        *own = own.saturating_sub(1);
        if *own == 0 {
            calls.remove(&self.1);
        }
    }
}

/// Another group commits the changes in a volume, so a watcher of a directory above it would silently miss them.
fn check_has_no_volume(view: &dyn View, directory: &Entry) -> Result<()> {
    let Some(volume) = volumes::volumes_below(view, directory)?.into_iter().next() else { return Ok(()) };
    let volume = volume.path;
    Err(Error::bad_argument(format!(
        "the volume {volume} lies below this directory, and its changes can't be watched from here: watch {volume} and the other directories separately"
    )))
}

impl EventService {
    pub(super) async fn watch_directory(&self, at: &Address) -> Result<pb::WatchDirectoryReply, Refusal> {
        note_lookup("watch", || at.clone());
        let find = |view: &ReadView| {
            let directory = path_walk::look_up(view, at)?;
            if !directory.is_directory() {
                return Err(Rejected::NotADirectory { path: at.path.clone() });
            }
            permissions::check_list(view, &directory, at)?;
            let queue = events::queue(view, directory.id, "")?;
            Ok((queue, read::path_of(view, directory.id)?.unwrap_or_default(), directory))
        };
        let ((queue, path, directory), _) = self.context.read_state(None, find).await?;
        check_has_no_volume(&self.context.view(), &directory)?;
        let end = match queue {
            Some(queue) => self.renew_if_due(&queue).await.map(|()| queue.end)?,
            None => {
                let opened_by = self.calling_token().unwrap_or(0);
                self.propose_for_queue(open_queue_command(directory.id, String::new(), opened_by)).await?;
                let (queue, _) =
                    self.context.read_present_state(|view| events::queue(view, directory.id, ""))?;
                queue.ok_or(Error::NotFound { what: at.to_string() })?.end
            }
        };
        Ok(pb::WatchDirectoryReply { directory: directory.id.raw(), end: Some(describe_position(end)), path })
    }

    fn calling_token(&self) -> Option<u64> {
        self.context.caller_view().actor().map(|actor| actor.token)
    }

    async fn renew_if_due(&self, queue: &EventQueue) -> Result<()> {
        if self.context.node.date().await.since(queue.used_at) < RENEWAL_PERIOD {
            return Ok(());
        }
        let command = open_queue_command(queue.directory, String::new(), queue.opened_by);
        match self.propose_for_queue(command).await {
            // Watchers go on while the masters' disks are full.
            Err(Error::MastersFull { .. }) => Ok(()),
            renewed => renewed,
        }
    }

    pub(super) async fn read_events(
        &self,
        request: &pb::ReadEventsRequest,
    ) -> Result<pb::ReadEventsReply, Refusal> {
        let (directory, is_watcher) = (EntryId::from_raw(request.directory), request.webhook.is_empty());
        note_lookup_by_id("watch", directory);
        let _place = is_watcher.then(|| self.watchers.admit(self.calling_token())).transpose()?;
        let waited = tokio::time::Instant::now() + WAIT;
        // An older state would take a valid position for a gap.
        self.context.catch_up_with_leader().await?;
        let mut is_last_try = !request.waits;
        loop {
            let rung = self.context.node.event_bell(directory).notified();
            let turn = if is_watcher { Some(self.watchers.turn.lock().await) } else { None };
            let ((reply, queue), rev) = self.context.read_present_state(|view| read_page(view, request))?;
            drop(turn);
            if is_last_try || reply.is_closed || reply.has_gap || reply.next != request.after {
                if let Some(queue) = queue.filter(|_| is_watcher) {
                    self.check_is_still_watchable(directory, reply.next == request.after)?;
                    self.renew_if_due(&queue).await?;
                }
                return Ok(pb::ReadEventsReply { rev, ..reply });
            }
            is_last_try = tokio::time::timeout_at(waited, rung).await.is_err();
        }
    }

    /// A watcher of a deleted directory gets the remaining events first.
    fn check_is_still_watchable(&self, directory: EntryId, has_read_all: bool) -> Result<()> {
        let view = self.context.view();
        if has_read_all && !read::has_path(&view, directory)? {
            return Err(Rejected::NoSuchEntry { entry: directory }.into());
        }
        check_has_no_volume(&view, &read::entry(&view, directory)?)
    }
}

fn read_page(
    view: &ReadView,
    request: &pb::ReadEventsRequest,
) -> Result<(pb::ReadEventsReply, Option<EventQueue>), Rejected> {
    let id = EntryId::from_raw(request.directory);
    if !request.webhook.is_empty() && view.actor().is_some() {
        return Err(Denial::Reserved {}.refuse("the events of a webhook"));
    }
    permissions::check_list(view, &path_permissions::entry_by_id(view, id)?, id)?;
    let Some(queue) = events::queue(view, id, &request.webhook)? else {
        return Ok((pb::ReadEventsReply { is_closed: true, ..Default::default() }, None));
    };
    let page = events::page(view, &queue, parse_position(request.after))?;
    let reply = pb::ReadEventsReply {
        events: page.events.into_iter().map(describe_event).collect(),
        next: Some(describe_position(page.next)),
        has_gap: page.has_gap,
        path: read::path_of(view, id)?.unwrap_or_default(),
        ..Default::default()
    };
    Ok((reply, Some(queue)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_take_all_places_of_watchers() {
        let watchers = Watchers::default();
        let take = |token, count| (0..count).map(|_| watchers.admit(token).unwrap()).collect::<Vec<_>>();
        let of_user = take(Some(7), WATCHERS_OF_USER_MAX);
        assert!(matches!(watchers.admit(Some(7)), Err(Error::Busy { .. })));
        let _of_others = take(None, WATCHERS_MAX - WATCHERS_OF_USER_MAX);
        assert!(matches!(watchers.admit(Some(8)), Err(Error::Busy { .. })));
        drop(of_user);
        assert!(watchers.admit(Some(8)).is_ok());
        assert_eq!(watchers.count(), WATCHERS_MAX - WATCHERS_OF_USER_MAX);
    }
}
