//! The limits of queues, the duty to send, and the end of a queue.

use gfs_proto::time::UnixMs;

use super::*;
use crate::lookup::events::{DUTY, KEPT_FOR_WATCHERS};
use crate::schema::command::EVENTS_LEVEL;
use crate::schema::events::EventPosition;
use crate::schema::reply::Limit;
use crate::{Applied, Proposal, Rejected, Table};

const ROOM: u64 = 1 << 20;

fn at_date(users: &mut Users, ms: u128, command: Command) -> Result<Applied, Rejected> {
    users.world.apply(&Proposal::internal(UnixMs::from_raw(ms.try_into().unwrap()), command)).reply
}

fn make_files(users: &mut Users, directory: &str, count: usize) {
    for _ in 0..count {
        users.add(&format!("{directory}/f{}", users.world.index), 0, 0o644);
    }
}

fn delivery(directory: EntryId, sender: u64, sent: EventPosition, made_up_for: u64) -> Command {
    Command::NoteDelivery { directory, webhook: "h".to_owned(), sender, sent, error: None, made_up_for }
}

#[test]
fn queues_wait_for_their_cluster_version() {
    let mut users = Users::at_cluster_version(EVENTS_LEVEL - 1);
    assert_eq!(users.admin(open(EntryId::ROOT, "", ROOM)), Err(Rejected::TooEarly {}));
}

#[test]
fn largest_queue_loses_its_oldest_events_and_says_so() {
    let (mut users, w) = with_queues(2000);
    let quiet = users.add("/quiet/", 0, 0o755);
    users.admin(open(quiet, "h", 2000)).unwrap();
    let start = queue(&users.world.memory, w, "h").first;
    make_files(&mut users, "/quiet", 2);
    make_files(&mut users, "/w", 100);
    let memory = &users.world.memory;
    let (totals, full) = (events::totals(memory).unwrap().unwrap(), queue(memory, w, "h"));
    assert!(totals.watched_bytes <= 500 && (1400..=1500).contains(&totals.webhook_bytes), "{totals:?}");
    assert_eq!((full.delivery.lost + full.count(), queue(memory, quiet, "h").count()), (100, 2));
    let page = events::page(memory, &full, start).unwrap();
    assert_eq!((page.has_gap, page.events.len(), page.next), (true, 0, full.first));

    let lost = full.delivery.lost;
    for (made_up_for, is_open) in [(lost - 1, true), (lost, false)] {
        users.admin(delivery(w, 1, full.first, made_up_for)).unwrap();
        assert_eq!(queue(&users.world.memory, w, "h").delivery.lost_since.is_some(), is_open);
    }
}

#[test]
fn watchers_cost_a_webhook_no_event() {
    let (mut users, w) = with_queues(2000);
    make_files(&mut users, "/w", 20);
    users.admin(open(EntryId::ROOT, "", 2000)).unwrap();
    make_files(&mut users, "", 100);
    assert_eq!(queue(&users.world.memory, w, "h").count(), 20);
}

#[test]
fn position_from_another_history_is_a_gap() {
    let (mut users, w) = with_queues(ROOM);
    let mut restored = users.world.clone();
    make_files(&mut users, "/w", 2);
    let position = queue(&users.world.memory, w, "").end;
    restored.run_lines("mkdir /elsewhere");
    for name in ["a", "b", "c"] {
        restored.run_lines(&format!("make file /w/{name}"));
        assert!(events::page(&restored.memory, &queue(&restored.memory, w, ""), position).unwrap().has_gap);
    }
}

#[test]
fn one_sender_at_a_time_moves_the_cursor() {
    let (mut users, w) = with_queues(ROOM);
    make_files(&mut users, "/w", 1);
    let middle = queue(&users.world.memory, w, "h").end;
    make_files(&mut users, "/w", 2);
    let end = queue(&users.world.memory, w, "h").end;
    let lapsed = 1 + DUTY.as_millis();
    for (ms, sender, sent, expected) in [
        (1, 1, middle, (1, 2)),
        (lapsed - 1, 2, end, (1, 2)),
        (lapsed, 2, EventPosition { change: 1, ..end }, (2, 2)),
        (lapsed, 1, end, (2, 2)),
        (lapsed, 2, end, (2, 0)),
    ] {
        at_date(&mut users, ms, delivery(w, sender, sent, 0)).unwrap();
        let queue = queue(&users.world.memory, w, "h");
        assert_eq!((queue.delivery.sender, queue.count()), expected, "{sender} at {ms}");
    }
}

#[test]
fn queues_that_nobody_reads_leave_no_rows() {
    let (mut users, w) = with_queues(ROOM);
    let trim_at = |users: &mut Users, ms| {
        let is_done = |_| at_date(users, ms, Command::TrimEvents {}) == Ok(Applied::Stepped { more: false });
        assert!((0..5).any(is_done));
    };
    make_files(&mut users, "/w", 3);
    let day = KEPT_FOR_WATCHERS.as_millis();
    at_date(&mut users, day - 1, open(w, "", ROOM)).unwrap();
    trim_at(&mut users, day);
    assert_eq!(["", "h"].map(|webhook| queue(&users.world.memory, w, webhook).count()), [0, 3]);
    trim_at(&mut users, 2 * day);
    assert_eq!(users.entry("/w").more.event_queues, ["h"]);
    users.world.run_lines("remove -r --forever /w; collect 99");
    trim_at(&mut users, 2 * day);
    assert_eq!(users.world.memory.scan(Table::System, &[0x40], &[0x43], 9), []);
}

#[test]
fn user_at_the_limit_replaces_only_an_idle_queue() {
    let mut users = Users::new();
    let watch =
        |directory| Command::OpenQueue { directory, webhook: String::new(), opened_by: 7, bytes_max: ROOM };
    let directories: Vec<_> = (0..=100).map(|number| users.add(&format!("/d{number}/"), 7, 0o755)).collect();
    for (ms, directory) in (1..).zip(&directories[..100]) {
        at_date(&mut users, ms, watch(*directory)).unwrap();
    }
    let refusal = Rejected::TooLarge { what: Limit::WatchedDirectories {}, size: 101, limit: 100 };
    assert_eq!(at_date(&mut users, 1_200_000, watch(directories[100])), Err(refusal));
    at_date(&mut users, 1_200_001, watch(directories[100])).unwrap();
    assert_eq!(["/d0", "/d1"].map(|path| users.entry(path).more.event_queues.len()), [0, 1]);
}
