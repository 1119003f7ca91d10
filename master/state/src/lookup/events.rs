//! Reads queues of events, and decides which events a user may see.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry::{Occupied, Vacant};
use std::time::Duration;

use gfs_proto::id::EntryId;
use gfs_proto::time::UnixMs;

use crate::lookup::{confinement, read};
use crate::schema::attributes::FormerDirectory;
use crate::schema::codec::decode;
use crate::schema::events::{
    Event, EventKind, EventName, EventPosition, EventQueue, EventTotals, QUEUES, TOTALS, event_key, queue_key,
};
use crate::schema::format::{self, Entry};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// How long watchers' events are kept, and how long a directory stays watched after its last watcher has left. It
/// is more than a day, so that a daily job finds its bookmark even if it is late, or the clocks were put back.
pub(crate) const KEPT_FOR_WATCHERS: Duration = Duration::from_secs(26 * 3600);
/// How long a gateway has the duty to send, unless it takes it again.
pub(crate) const DUTY: Duration = Duration::from_secs(20);
/// A page ends after this many events or bytes, so that it takes a master a few milliseconds.
const PAGE_EVENTS_MAX: u64 = 1024;
const PAGE_BYTES_MAX: usize = 256 << 10;
/// Events are read in batches of this size, because some may be large.
const BATCH_EVENTS: usize = 64;

/// `None` while there is no queue.
pub fn totals(view: &dyn View) -> Result<Option<EventTotals>, Rejected> {
    read::row(view, Table::System, &TOTALS)
}

pub fn queue(view: &dyn View, directory: EntryId, webhook: &str) -> Result<Option<EventQueue>, Rejected> {
    let found: Option<EventQueue> = read::row(view, Table::System, &queue_key(directory, webhook))?;
    Ok(found.filter(|queue| !queue.is_closed()))
}

/// All queues, the closed ones first.
pub fn queues(view: &dyn View) -> Result<Vec<EventQueue>, Rejected> {
    let Some(totals) = totals(view)? else { return Ok(Vec::new()) };
    let rows = view.scan(Table::System, &[QUEUES], &[QUEUES + 1], totals.queues as usize);
    rows.iter().map(|(_, row)| decode(row).map_err(|_| Rejected::Damaged {})).collect()
}

pub fn first_event(view: &dyn View, queue: &EventQueue) -> Result<Option<Event>, Rejected> {
    read::row(view, Table::System, &event_key(queue.id, queue.first.number))
}

/// Whether the queue has all events after this position.
pub(crate) fn has_position(
    view: &dyn View,
    queue: &EventQueue,
    position: EventPosition,
) -> Result<bool, Rejected> {
    if position == queue.end || position == queue.first {
        return Ok(true);
    }
    let Some(last) = position.number.checked_sub(1) else { return Ok(false) };
    let event: Option<Event> = read::row(view, Table::System, &event_key(queue.id, last))?;
    Ok(event.is_some_and(|event| event.change == position.change))
}

/// The gateway that has the duty to send at this date. A date far in the future is from a wrong clock.
pub fn sender_at(queue: &EventQueue, date: UnixMs) -> Option<u64> {
    let taken_at = queue.delivery.taken_at?;
    (date.since(taken_at).max(taken_at.since(date)) < DUTY).then_some(queue.delivery.sender)
}

/// Whether an open queue has lost its directory, or its watchers.
pub(crate) fn is_abandoned(view: &dyn View, queue: &EventQueue, date: UnixMs) -> bool {
    (queue.is_for_watchers() && date.since(queue.used_at) >= KEPT_FOR_WATCHERS)
        || view.get(Table::Entry, &format::entry_key(queue.directory)).is_none()
}

/// Whether `TrimEvents` has something to do in this queue.
pub fn needs_trimming(view: &dyn View, queue: &EventQueue, date: UnixMs) -> Result<bool, Rejected> {
    let is_old = |event: Event| date.since(event.date) >= KEPT_FOR_WATCHERS;
    Ok(queue.is_closed()
        || is_abandoned(view, queue, date)
        || (queue.is_for_watchers() && first_event(view, queue)?.is_some_and(is_old)))
}

#[derive(Debug, PartialEq, Eq)]
pub struct EventPage {
    /// The events that the view's actor may see, each with the position after it.
    pub events: Vec<(EventPosition, Event)>,
    pub next: EventPosition,
    /// Events after the wanted position are gone. `next` is the start of the queue then.
    pub has_gap: bool,
}

pub fn page(view: &dyn View, queue: &EventQueue, after: EventPosition) -> Result<EventPage, Rejected> {
    if !has_position(view, queue, after)? {
        return Ok(EventPage { events: Vec::new(), next: queue.first, has_gap: true });
    }
    let mut page = EventPage { events: Vec::new(), next: after, has_gap: false };
    let end = queue.end.number.min(after.number.saturating_add(PAGE_EVENTS_MAX));
    let mut sight =
        Sight { view, present: BTreeMap::new(), ignores_above: confinement::is_top(view, queue.directory) };
    let mut bytes = 0;
    while page.next.number < end && bytes < PAGE_BYTES_MAX {
        let (from, until) = (event_key(queue.id, page.next.number), event_key(queue.id, end));
        let rows = view.scan(Table::System, &from, &until, BATCH_EVENTS);
        if rows.is_empty() {
            return Err(Rejected::Damaged {});
        }
        for (_, row) in rows {
            let event: Event = decode(&row).map_err(|_| Rejected::Damaged {})?;
            page.next = EventPosition { number: page.next.number + 1, change: event.change };
            page.events.extend(sight.visible_part(event)?.map(|event| (page.next, event)));
            bytes += row.len();
            if bytes >= PAGE_BYTES_MAX {
                break;
            }
        }
    }
    Ok(page)
}

/// What the actor of a view may know.
struct Sight<'a> {
    view: &'a dyn View,
    /// Whether it may list each directory today. One that is gone counts as it was.
    present: BTreeMap<EntryId, bool>,
    /// Whether the directories above the watched one don't count. In an event they have no id.
    ignores_above: bool,
}

impl Sight<'_> {
    /// A move of which the actor may see only one end is a creation or a removal.
    fn visible_part(&mut self, mut event: Event) -> Result<Option<Event>, Rejected> {
        let sees_name = self.sees(&event.name)?;
        let Some(from) = event.more.moved_from.take() else { return Ok(sees_name.then_some(event)) };
        match (self.sees(&from)?, sees_name) {
            (true, true) => event.more.moved_from = Some(from),
            (false, true) => event.kind = EventKind::Created {},
            (true, false) => (event.kind, event.name) = (EventKind::Removed {}, from),
            (false, false) => return Ok(None),
        }
        Ok(Some(event))
    }

    /// The path of an event tells a name in each of its directories. So the actor must be able to list all of them:
    /// at the time of the change, and now.
    fn sees(&mut self, name: &EventName) -> Result<bool, Rejected> {
        let Some(actor) = self.view.actor() else { return Ok(true) };
        for former in &name.directories {
            if self.ignores_above && former.id == EntryId::default() {
                continue;
            }
            let may_list_now = match self.present.entry(former.id) {
                Occupied(known) => *known.get(),
                Vacant(unknown) => {
                    let now: Option<Entry> =
                        read::row(self.view, Table::Entry, &format::entry_key(former.id))?;
                    *unknown.insert(now.is_none_or(|now| actor.could_list(&FormerDirectory::of(&now))))
                }
            };
            if !may_list_now || !actor.could_list(former) {
                return Ok(false);
            }
        }
        Ok(!name.directories.is_empty())
    }
}
