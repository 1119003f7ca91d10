//! Opens, fills, empties and closes queues of events, and keeps all of them within their limit.

use std::time::Duration;

use gfs_proto::id::EntryId;

use crate::change::Change;
use crate::lookup::events::{self, KEPT_FOR_WATCHERS};
use crate::lookup::{read, volumes};
use crate::schema::address::Address;
use crate::schema::codec::{decode, encode};
use crate::schema::events::{Delivery, Event, EventPosition, EventQueue, EventTotals, TOTALS, event_key};
use crate::schema::format::{self, Entry};
use crate::schema::reply::{Applied, Limit, Rejected};
use crate::schema::table::Table;

/// Maximum size of all events of a group of masters. Watchers get a quarter of it, so that they never cost a webhook an event.
pub const EVENT_BYTES_MAX: u64 = 512 << 20;
/// Maximum number of watched directories, and of queues for webhooks. The leader reads all queues every few seconds.
const QUEUES_MAX: usize = 4096;
/// Maximum number of directories that one user has begun to watch. A change is stored for each one above it.
const QUEUES_OF_USER_MAX: usize = 100;
/// Maximum number of webhooks of a directory. Their names are in its row, which most commands below it read.
const WEBHOOKS_MAX: usize = 8;
/// Watchers ask for their queue again after this time. One that nobody has asked for in twice that time makes way for a new one.
pub const RENEWAL_PERIOD: Duration = Duration::from_secs(600);
/// Maximum number of events that one step removes, so that no command holds up the log.
const STEP_EVENTS_MAX: usize = 2048;
/// At the limit, this part of the room is freed at once: finding the largest queue reads all queues.
const FREED_PART: u64 = 2048;

/// Opens a queue, or notes that it is still wanted.
pub(crate) fn open(
    change: &mut Change<'_>,
    directory: EntryId,
    webhook: &str,
    opened_by: u64,
    bytes_max: u64,
) -> Result<Applied, Rejected> {
    if let Some(queue) = events::queue(change.view(), directory, webhook)? {
        change.put_system_row(queue.key(), &EventQueue { used_at: change.date(), ..queue });
        return Ok(Applied::Done {});
    }
    let found = read::entry(change.view(), directory)?;
    volumes::check_is_here(change.view(), &found, &Address::of_id(directory))?;
    if !found.is_directory() || !read::has_path(change.view(), directory)? {
        return Err(Rejected::NoSuchEntry { entry: directory });
    }
    check_number_of_queues(change, &found, webhook, opened_by)?;
    change_names_of_queues(change, directory, |names| names.push(webhook.to_owned()))?;
    let start = EventPosition { number: 0, change: change.change_counter() };
    let queue = EventQueue {
        id: start.change,
        directory,
        webhook: webhook.to_owned(),
        first: start,
        end: start,
        bytes: 0,
        opened_by,
        used_at: change.date(),
        delivery: Delivery::default(),
    };
    change.put_system_row(queue.key(), &queue);
    let totals = events::totals(change.view())?.unwrap_or_default();
    let totals = EventTotals { queues: totals.queues + 1, bytes_max, ..totals };
    change.put_system_row(TOTALS.to_vec(), &totals);
    Ok(Applied::Done {})
}

/// At a limit of watched directories, closes a queue that no watcher uses, if there is one.
fn check_number_of_queues(
    change: &mut Change<'_>,
    directory: &Entry,
    webhook: &str,
    opened_by: u64,
) -> Result<(), Rejected> {
    let mut rivals = events::queues(change.view())?;
    rivals.retain(|queue| !queue.is_closed() && queue.is_for_watchers() == webhook.is_empty());
    if !webhook.is_empty() {
        let present = directory.more.event_queues.iter().filter(|name| !name.is_empty()).count();
        Limit::Webhooks {}.check(present + 1, WEBHOOKS_MAX)?;
        return Limit::WebhookQueues {}.check(rivals.len() + 1, QUEUES_MAX);
    }
    let mut limit = QUEUES_MAX;
    let own = rivals.iter().filter(|queue| queue.opened_by == opened_by).count();
    if opened_by != 0 && own >= QUEUES_OF_USER_MAX {
        rivals.retain(|queue| queue.opened_by == opened_by);
        limit = QUEUES_OF_USER_MAX;
    }
    let Err(refusal) = Limit::WatchedDirectories {}.check(rivals.len() + 1, limit) else { return Ok(()) };
    let oldest = rivals.into_iter().min_by_key(|queue| queue.used_at);
    let idle = oldest.filter(|queue| change.date().since(queue.used_at) >= 2 * RENEWAL_PERIOD);
    close_queue(change, idle.ok_or(refusal)?)
}

/// Changes neither the times nor the change counter of the directory: watching it is no change.
fn change_names_of_queues(
    change: &mut Change<'_>,
    directory: EntryId,
    edit: impl FnOnce(&mut Vec<String>),
) -> Result<(), Rejected> {
    if let Some(mut entry) = read::row::<Entry>(change.view(), Table::Entry, &format::entry_key(directory))? {
        edit(&mut entry.more.event_queues);
        change.put_entry(&entry);
    }
    Ok(())
}

pub(crate) fn close(change: &mut Change<'_>, directory: EntryId, webhook: &str) -> Result<Applied, Rejected> {
    if let Some(queue) = events::queue(change.view(), directory, webhook)? {
        close_queue(change, queue)?;
    }
    Ok(Applied::Done {})
}

/// Gives the queue another key, so that a new one can take its place while `trim` removes its events.
fn close_queue(change: &mut Change<'_>, queue: EventQueue) -> Result<(), Rejected> {
    change_names_of_queues(change, queue.directory, |names| names.retain(|name| *name != queue.webhook))?;
    change.remove_system_row(queue.key());
    let closed = EventQueue { directory: EntryId::default(), delivery: Delivery::default(), ..queue };
    change.put_system_row(closed.key(), &closed);
    Ok(())
}

fn present_totals(change: &Change<'_>) -> Result<EventTotals, Rejected> {
    events::totals(change.view())?.ok_or(Rejected::Damaged {})
}

impl EventTotals {
    /// The bytes of all queues of the same kind as this one.
    fn bytes_like(&mut self, queue: &EventQueue) -> &mut u64 {
        if queue.is_for_watchers() { &mut self.watched_bytes } else { &mut self.webhook_bytes }
    }
    fn room_like(&self, queue: &EventQueue) -> u64 {
        if queue.is_for_watchers() { self.bytes_max / 4 } else { self.bytes_max - self.bytes_max / 4 }
    }
}

pub(super) fn append(
    change: &mut Change<'_>,
    directory: EntryId,
    webhook: &str,
    event: &Event,
) -> Result<(), Rejected> {
    let mut queue = events::queue(change.view(), directory, webhook)?.ok_or(Rejected::Damaged {})?;
    let key = event_key(queue.id, queue.end.number);
    let bytes = (key.len() + encode(event).len()) as u64;
    change.put_system_row(key, event);
    queue.end = EventPosition { number: queue.end.number + 1, change: event.change };
    queue.bytes += bytes;
    change.put_system_row(queue.key(), &queue);
    let mut totals = present_totals(change)?;
    *totals.bytes_like(&queue) += bytes;
    change.put_system_row(TOTALS.to_vec(), &totals);
    let (used, room) = (*totals.bytes_like(&queue), totals.room_like(&queue));
    if used <= room {
        return Ok(());
    }
    make_room(change, queue.is_for_watchers(), used - room + room / FREED_PART)
}

/// Drops the oldest events of closed queues, or else of the largest queue.
fn make_room(change: &mut Change<'_>, for_watchers: bool, mut wanted_bytes: u64) -> Result<(), Rejected> {
    let mut rivals = events::queues(change.view())?;
    rivals.retain(|queue| queue.is_for_watchers() == for_watchers && queue.bytes > 0);
    rivals.sort_by_key(|queue| (queue.is_closed(), queue.bytes));
    while wanted_bytes > 0
        && let Some(mut queue) = rivals.pop()
    {
        let (oldest, count) = (events::first_event(change.view(), &queue)?, queue.count());
        let goal_bytes = queue.bytes.saturating_sub(wanted_bytes);
        wanted_bytes = wanted_bytes.saturating_sub(queue.bytes);
        while queue.bytes > goal_bytes {
            drop_oldest(change, &mut queue, |queue, _| queue.bytes > goal_bytes)?;
        }
        if !for_watchers && !queue.is_closed() {
            queue.delivery.lost += count - queue.count();
            queue.delivery.lost_at = Some(change.date());
            queue.delivery.lost_since = queue.delivery.lost_since.or(oldest.map(|event| event.date));
        }
        change.put_system_row(queue.key(), &queue);
    }
    Ok(())
}

/// Removes events from the start of a queue while `goes` says so, for one step. The caller stores the queue.
fn drop_oldest(
    change: &mut Change<'_>,
    queue: &mut EventQueue,
    goes: impl Fn(&EventQueue, &Event) -> bool,
) -> Result<usize, Rejected> {
    let (before, mut dropped) = (queue.bytes, 0);
    while queue.count() > 0 && dropped < STEP_EVENTS_MAX {
        let key = event_key(queue.id, queue.first.number);
        let row = change.view().get(Table::System, &key).ok_or(Rejected::Damaged {})?;
        let event: Event = decode(&row).map_err(|_| Rejected::Damaged {})?;
        if !goes(queue, &event) {
            break;
        }
        queue.bytes = queue.bytes.checked_sub((key.len() + row.len()) as u64).ok_or(Rejected::Damaged {})?;
        queue.first = EventPosition { number: queue.first.number + 1, change: event.change };
        change.remove_system_row(key);
        dropped += 1;
    }
    if dropped > 0 {
        let mut totals = present_totals(change)?;
        let bytes = totals.bytes_like(queue);
        *bytes = bytes.saturating_sub(before - queue.bytes);
        change.put_system_row(TOTALS.to_vec(), &totals);
    }
    Ok(dropped)
}

/// Arguments of [`note_delivery`], as in [`Command::NoteDelivery`](crate::Command::NoteDelivery).
pub(crate) struct DeliveryReport<'a> {
    pub sender: u64,
    pub sent: EventPosition,
    pub error: Option<&'a String>,
    pub made_up_for: u64,
}

/// Changes nothing if another sender has the duty: the caller sees that in the queue.
pub(crate) fn note_delivery(
    change: &mut Change<'_>,
    directory: EntryId,
    webhook: &str,
    report: &DeliveryReport<'_>,
) -> Result<Applied, Rejected> {
    let queue = events::queue(change.view(), directory, webhook)?.filter(|queue| !queue.is_for_watchers());
    let mut queue = queue.ok_or(Rejected::NoSuchEntry { entry: directory })?;
    if events::sender_at(&queue, change.date()).is_some_and(|other| other != report.sender) {
        return Ok(Applied::Done {});
    }
    if events::has_position(change.view(), &queue, report.sent)? {
        drop_oldest(change, &mut queue, |queue, _| queue.first.number < report.sent.number)?;
    }
    let delivery = &mut queue.delivery;
    (delivery.sender, delivery.taken_at) = (report.sender, Some(change.date()));
    if let Some(error) = report.error {
        delivery.error = Some(error.clone()).filter(|error| !error.is_empty());
    }
    if report.made_up_for == delivery.lost {
        delivery.lost_since = None;
    }
    change.put_system_row(queue.key(), &queue);
    Ok(Applied::Done {})
}

/// One step: closes abandoned queues, and removes the events of closed queues and the old events of watchers.
pub(crate) fn trim(change: &mut Change<'_>) -> Result<Applied, Rejected> {
    let (date, mut steps) = (change.date(), 0);
    let mut more = false;
    for mut queue in events::queues(change.view())? {
        if steps >= STEP_EVENTS_MAX {
            return Ok(Applied::Stepped { more: true });
        }
        if !events::needs_trimming(change.view(), &queue, date)? {
            continue;
        }
        steps += 1;
        if !queue.is_closed() && events::is_abandoned(change.view(), &queue, date) {
            close_queue(change, queue)?;
            more = true;
            continue;
        }
        let goes = |queue: &EventQueue, event: &Event| {
            queue.is_closed() || date.since(event.date) >= KEPT_FOR_WATCHERS
        };
        steps += drop_oldest(change, &mut queue, goes)?;
        if queue.is_closed() && queue.count() == 0 {
            remove_empty_queue(change, &queue)?;
        } else {
            change.put_system_row(queue.key(), &queue);
        }
    }
    Ok(Applied::Stepped { more: more || steps >= STEP_EVENTS_MAX })
}

fn remove_empty_queue(change: &mut Change<'_>, queue: &EventQueue) -> Result<(), Rejected> {
    change.remove_system_row(queue.key());
    let totals = present_totals(change)?;
    match totals.queues.saturating_sub(1) {
        0 => change.remove_system_row(TOTALS.to_vec()),
        queues => change.put_system_row(TOTALS.to_vec(), &EventTotals { queues, ..totals }),
    }
    Ok(())
}
