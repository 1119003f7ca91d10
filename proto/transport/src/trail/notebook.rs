//! The notes of one server, or of one client's connection.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gfs_types::pb::{CallsRequest, TrailNote};
use gfs_types::time::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::note::{Kind, Note};
use super::requests::{RequestCounter, RequestCounts};
use super::{TrailId, Worst};
use crate::Environment;
use crate::random::Random;

/// A server keeps the notes of its last calls, however short they were.
const RECENT_MAX: usize = 16_384;
/// Maximum number of notes in one report of a client.
pub const NOTES_TOLD_MAX: usize = 16;
/// Maximum number of trails in one question.
pub const TRAILS_ASKED_MAX: usize = 64;

pub struct Notebook {
    random: Arc<dyn Random>,
    clock: Arc<dyn Clock>,
    /// Locked once at the end of each call.
    notes: Mutex<Notes>,
    has_news: Notify,
}

#[derive(Default)]
struct Notes {
    /// The last calls that a server has answered.
    recent: VecDeque<Note>,
    worst: Worst<Note>,
    /// The slow and failed operations that a client has not told the masters yet.
    untold: Vec<Note>,
    requests: RequestCounter,
}

impl std::fmt::Debug for Notebook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Notebook")
    }
}

impl Notebook {
    pub fn new(environment: &Environment) -> Arc<Self> {
        let (random, clock) = (environment.random.clone(), environment.clock.clone());
        Arc::new(Self { random, clock, notes: Mutex::default(), has_news: Notify::new() })
    }

    pub(super) fn new_trail(&self) -> TrailId {
        TrailId::from_random_bits(self.random.bits64())
    }

    /// Keeps a note. A call for a group leaves one for each of these trails.
    pub(super) fn write(&self, note: Note, group: &[TrailId]) {
        let is_bad = note.is_fault() || note.is_slow();
        if note.kind == Kind::Operation && !is_bad {
            return;
        }
        let mut notes = self.notes.lock();
        match note.kind {
            Kind::Served if group.is_empty() => return notes.add_served(note, is_bad),
            Kind::Served => {
                return group
                    .iter()
                    .for_each(|trail| notes.add_served(Note { trail: *trail, ..note.clone() }, is_bad));
            }
            Kind::Request => notes.requests.count(&note),
            Kind::Operation => {}
        }
        if is_bad {
            notes.worst.add(0, note.slowness_us(), note.is_fault(), note.clone());
            notes.untold.push(note);
            notes.untold.sort_by_key(|note| Reverse(note.slowness_us()));
            keep_worst_by(&mut notes.untold, NOTES_TOLD_MAX, Note::is_fault);
            self.has_news.notify_one();
        }
    }

    /// The notes that a question asks for, in the name of `by`.
    pub fn find(&self, question: &CallsRequest, by: &str) -> Vec<TrailNote> {
        let trails: BTreeSet<u64> = question.trails.iter().take(TRAILS_ASKED_MAX).copied().collect();
        let is_asked = |note: &&Note| trails.is_empty() || trails.contains(&note.trail.raw());
        let mut found: Vec<Note> = Vec::new();
        {
            let notes = self.notes.lock();
            found
                .extend(notes.worst.within(Duration::from_millis(question.age_ms)).filter(is_asked).cloned());
            if !trails.is_empty() {
                found.extend(notes.recent.iter().filter(is_asked).cloned());
            }
        }
        // A slow note may be among the recent ones, too.
        let identity = |note: &Note| (note.began, note.trail, note.took, note.facts.call, note.facts.chunk);
        found.sort_by_key(identity);
        found.dedup_by_key(|note| identity(note));
        let wall = self.clock.wall();
        found.iter().map(|note| note.to_message(by, wall)).collect()
    }

    /// Takes the notes that the masters have not been told.
    pub fn take_untold(&self, by: &str) -> Vec<TrailNote> {
        let (untold, wall) = (std::mem::take(&mut self.notes.lock().untold), self.clock.wall());
        untold.iter().map(|note| note.to_message(by, wall)).collect()
    }

    /// Waits until there is something to tell.
    pub async fn until_news(&self) {
        self.has_news.notified().await;
    }

    /// Says that there is something to tell.
    pub fn announce_news(&self) {
        self.has_news.notify_one();
    }

    /// Counts a file whose writes a mount has lost.
    pub fn count_lost_file(&self) {
        self.notes.lock().requests.count_lost_file();
        self.has_news.notify_one();
    }

    pub fn request_counts(&self) -> RequestCounts {
        self.notes.lock().requests.counts()
    }
}

impl Notes {
    fn add_served(&mut self, note: Note, is_bad: bool) {
        if is_bad {
            self.worst.add(0, note.slowness_us(), note.is_fault(), note.clone());
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(note);
    }
}

/// Cuts notes down to `count`, and returns how many went. Operations come before single calls, and then the slowest first.
pub fn keep_worst(notes: &mut Vec<TrailNote>, count: usize) -> usize {
    let before = notes.len();
    notes.sort_by_key(|note| Reverse((note.is_operation, note.slowness_us())));
    keep_worst_by(notes, count, |note| note.is_fault);
    before - notes.len()
}

/// Keeps the first `count` notes, but leaves half of the room to failed ones, which may have been quick.
fn keep_worst_by<T>(notes: &mut Vec<T>, count: usize, is_fault: impl Fn(&T) -> bool) {
    let mut for_faults = notes.iter().filter(|note| is_fault(note)).count().min(count / 2);
    let mut for_any = count - for_faults;
    notes.retain(|note| {
        let room = if for_faults > 0 && is_fault(note) { &mut for_faults } else { &mut for_any };
        room.checked_sub(1).map(|left| *room = left).is_some()
    });
}
