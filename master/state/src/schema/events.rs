//! The rows of events, from cluster version 13 on (docs/develop/decisions/0057). All are in the table `system`:
//!
//! ```text
//! 40                          EventTotals; only while there is a queue
//! 41 directory(8) webhook     EventQueue; the watchers of a directory share the one with an empty name
//! 41 00(8) queue(8)           EventQueue that is closed, until its events are removed
//! 42 queue(8) number(8)       Event
//! ```

use gfs_proto::id::EntryId;
use gfs_proto::time::UnixMs;

use crate::schema::attributes::FormerDirectory;
use crate::schema::codec::{record, sparse, tagged};
use crate::schema::format::EntryKind;

pub(crate) const TOTALS: [u8; 1] = [0x40];
pub const QUEUES: u8 = 0x41;
pub(crate) const EVENTS: u8 = 0x42;

pub(crate) fn queue_key(directory: EntryId, webhook: &str) -> Vec<u8> {
    [&[QUEUES][..], &directory.raw().to_be_bytes(), webhook.as_bytes()].concat()
}
/// The directory of the queue with this key; `None` for the key of another row.
pub fn parse_queue_key(key: &[u8]) -> Option<EntryId> {
    let directory = key.strip_prefix(&[QUEUES])?.first_chunk()?;
    Some(EntryId::from_raw(u64::from_be_bytes(*directory)))
}
pub(crate) fn event_key(queue: u64, number: u64) -> Vec<u8> {
    [&[EVENTS][..], &queue.to_be_bytes(), &number.to_be_bytes()].concat()
}

record! {
    #[derive(Default)]
    pub struct EventTotals {
        /// Number of queues, including closed ones.
        queues: u32,
        /// Bytes of the keys and values of the events for watchers, and of those for webhooks.
        watched_bytes: u64,
        webhook_bytes: u64,
        /// The limit for both together.
        bytes_max: u64,
    }
}

record! {
    /// A place between two events of a queue.
    #[derive(Copy, Default)]
    pub struct EventPosition {
        /// How many events came before it.
        number: u64,
        /// The change counter of the last of them, or else the queue's id. A restored backup uses numbers again, but no
        /// change counters.
        change: u64,
    }
}

record! {
    /// The events below a directory, for its watchers or for one webhook.
    pub struct EventQueue {
        /// The change counter of the command that opened the queue.
        id: u64,
        /// 0 once the queue is closed.
        directory: EntryId,
        /// Empty for watchers.
        webhook: String,
        /// The events between these two positions are stored.
        first: EventPosition,
        end: EventPosition,
        bytes: u64,
        /// The token of the user who opened the queue; 0 for others.
        opened_by: u64,
        /// When a watcher last asked for the queue.
        used_at: UnixMs,
        delivery: Delivery,
    }
}

sparse! {
    /// How the events of a queue get to their webhook.
    pub struct Delivery {
        /// The gateway that last took the duty to send, and when.
        1 sender: u64,
        2 taken_at: Option<UnixMs>,
        /// Why its last attempt has failed.
        3 error: Option<String>,
        /// Number of events that were dropped for lack of room, and when that last happened.
        4 lost: u64,
        5 lost_at: Option<UnixMs>,
        /// The date of the first lost event that no sender has made up for.
        6 lost_since: Option<UnixMs>,
    }
}

impl EventQueue {
    pub fn key(&self) -> Vec<u8> {
        if self.is_closed() {
            return [queue_key(self.directory, ""), self.id.to_be_bytes().to_vec()].concat();
        }
        queue_key(self.directory, &self.webhook)
    }
    pub fn is_closed(&self) -> bool {
        self.directory == EntryId::default()
    }
    pub fn is_for_watchers(&self) -> bool {
        self.webhook.is_empty()
    }
    pub fn count(&self) -> u64 {
        self.end.number.saturating_sub(self.first.number)
    }
}

tagged! {
    #[derive(Copy)]
    pub enum EventKind {
        /// A name has got an entry, which may have replaced another one.
        1 Created {}
        /// The content of a file was changed in place.
        2 Written {}
        /// Attributes were changed.
        3 Changed {}
        4 Removed {}
        5 Moved {}
        /// A removal that has left a delete marker.
        6 Marked {}
        7 VersionRemoved {}
    }
}

record! {
    /// A name below the directory of a queue.
    pub struct EventName {
        /// Without a slash at the start.
        path: String,
        /// For watchers: the directories from that of the queue down to the name, as they were at the change. Before
        /// them come those above it that not everybody could search, with the id 0.
        directories: Vec<FormerDirectory>,
    }
}

record! {
    pub struct Event {
        kind: EventKind,
        /// The change counter and the date of the command.
        change: u64,
        date: UnixMs,
        name: EventName,
        /// The entry after the change; before it, if it was removed. 0 for a delete marker alone.
        entry: EntryId,
        entry_kind: EntryKind,
        length: Option<u64>,
        modified_ns: i64,
        more: EventDetails,
    }
}

sparse! {
    pub struct EventDetails {
        1 moved_from: Option<EventName>,
        /// Of a directory: whether entries came, went or moved with it.
        2 has_entries: bool,
        /// In a directory with versions: the id of the version or delete marker, as text.
        3 version: Option<String>,
        /// For webhooks: the extended attributes in which gateways describe the entry.
        4 records: Vec<(String, Vec<u8>)>,
        /// For webhooks: the one of them that the command has changed.
        5 changed_record: Option<String>,
    }
}
