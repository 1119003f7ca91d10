//! Tests of events and their queues.

mod against_changes;
pub(super) mod golden;
mod queues;
mod what_is_told;

use gfs_proto::id::EntryId;

use super::user_sessions::Users;
use crate::lookup::events;
use crate::schema::events::{Event, EventQueue};
use crate::{Command, View};

fn open(directory: EntryId, webhook: &str, bytes_max: u64) -> Command {
    Command::OpenQueue { directory, webhook: webhook.to_owned(), opened_by: 0, bytes_max }
}

/// A state with the directory `/w`, which has a queue for watchers and one for the webhook `h`.
fn with_queues(bytes_max: u64) -> (Users, EntryId) {
    let mut users = Users::new();
    let directory = users.add("/w/", 0, 0o777);
    for webhook in ["", "h"] {
        users.admin(open(directory, webhook, bytes_max)).unwrap();
    }
    (users, directory)
}

fn queue(view: &dyn View, directory: EntryId, webhook: &str) -> EventQueue {
    events::queue(view, directory, webhook).unwrap().unwrap()
}

fn stored(view: &dyn View, directory: EntryId, webhook: &str) -> Vec<Event> {
    let queue = queue(view, directory, webhook);
    events::page(view, &queue, queue.first).unwrap().events.into_iter().map(|(_, event)| event).collect()
}

/// The events of a queue that the view's actor sees, as text.
fn told(view: &dyn View, directory: EntryId, webhook: &str) -> String {
    let show = |event: Event| {
        let kind = format!("{:?}", event.kind).to_lowercase();
        let from = event.more.moved_from.map(|from| format!("{} to ", from.path)).unwrap_or_default();
        format!("{kind} {from}{}{}", event.name.path, if event.more.has_entries { "/.." } else { "" })
    };
    stored(view, directory, webhook).into_iter().map(show).collect::<Vec<_>>().join(", ")
}
