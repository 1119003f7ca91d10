//! Invariants of events.

use std::collections::{BTreeMap, BTreeSet};

use super::{decode_row, ensure};
use crate::lookup::events;
use crate::schema::events::{EVENTS, Event, EventQueue, EventTotals, QUEUES, event_key};
use crate::schema::format::Entry;
use crate::schema::table::{Table, View};

/// Each queue has exactly its events, in the order of the log. Directories name their queues, and the totals are right.
pub(super) fn check(view: &dyn View, entries: &BTreeMap<u64, Entry>) -> Result<(), String> {
    let stored = events::totals(view).map_err(|error| error.to_string())?;
    let bytes_max = stored.as_ref().map_or(0, |totals| totals.bytes_max);
    let mut counted = EventTotals { bytes_max, ..EventTotals::default() };
    let mut rows = view.scan(Table::System, &[EVENTS], &[EVENTS + 1], usize::MAX).len() as u64;
    let mut open = BTreeSet::new();
    for row in &view.scan(Table::System, &[QUEUES], &[QUEUES + 1], usize::MAX) {
        let queue: EventQueue = decode_row(row)?;
        ensure(row.0 == queue.key(), || format!("{queue:?} has a wrong key"))?;
        check_events(view, &queue)?;
        rows -= queue.count();
        counted.queues += 1;
        *if queue.is_for_watchers() { &mut counted.watched_bytes } else { &mut counted.webhook_bytes } +=
            queue.bytes;
        if entries.contains_key(&queue.directory.raw()) {
            open.insert((queue.directory, queue.webhook));
        }
    }
    ensure(rows == 0, || format!("{rows} events belong to no queue"))?;
    let named = entries
        .values()
        .flat_map(|entry| entry.more.event_queues.iter().map(|name| (entry.id, name.clone())));
    let mut named: Vec<_> = named.collect();
    named.sort();
    ensure(named.iter().eq(&open), || format!("directories name {named:?}, but the queues are {open:?}"))?;
    let counted = Some(counted).filter(|counted| counted.queues > 0);
    ensure(stored == counted, || format!("the queues add up to {counted:?}, but the totals are {stored:?}"))
}

fn check_events(view: &dyn View, queue: &EventQueue) -> Result<(), String> {
    let (from, until) = (event_key(queue.id, queue.first.number), event_key(queue.id, queue.end.number));
    let rows = view.scan(Table::System, &from, &until, usize::MAX);
    let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
    ensure((rows.len() as u64, bytes as u64) == (queue.count(), queue.bytes), || {
        format!("{queue:?} has {} events of {bytes} bytes", rows.len())
    })?;
    let mut last = queue.first.change;
    for row in &rows {
        let event: Event = decode_row(row)?;
        ensure(event.change >= last, || format!("{event:?} is out of order"))?;
        last = event.change;
    }
    ensure(last == queue.end.change, || format!("{queue:?} does not end with its last event"))
}
