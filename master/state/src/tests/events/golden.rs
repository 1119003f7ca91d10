//! Golden bytes of the rows of events, and samples of their commands.

use expect_test::expect;
use gfs_fuzz::hex;
use gfs_proto::time::UnixMs;

use super::*;
use crate::schema::attributes::FormerDirectory;
use crate::schema::events::{
    Delivery, EventDetails, EventKind, EventName, EventPosition, EventTotals, TOTALS, event_key,
};
use crate::tests::compatibility::golden_version_1::{golden, golden_enum};
use crate::{Attributes, EntryKind};

const DIRECTORY: EntryId = EntryId::from_raw(4);
const POSITION: EventPosition = EventPosition { number: 300, change: 5 };
const TIME: UnixMs = UnixMs::from_raw(1_000_000);

pub(in crate::tests) fn commands() -> Vec<Command> {
    let (directory, webhook, error) = (DIRECTORY, || "a".to_owned(), Some("b".to_owned()));
    vec![
        Command::OpenQueue { directory, webhook: webhook(), opened_by: 300, bytes_max: 5 },
        Command::CloseQueue { directory, webhook: webhook() },
        Command::NoteDelivery {
            directory,
            webhook: webhook(),
            sender: 7,
            sent: POSITION,
            error,
            made_up_for: 2,
        },
        Command::TrimEvents {},
    ]
}

#[test]
fn rows_of_events_keep_their_golden_bytes() {
    use EventKind::*;
    let (date, text) = (Some(TIME), || Some("b".to_owned()));
    let queue = EventQueue {
        id: 9,
        directory: DIRECTORY,
        webhook: "a".to_owned(),
        first: POSITION,
        end: EventPosition { number: 301, change: 6 },
        bytes: 7,
        opened_by: 8,
        used_at: TIME,
        delivery: Delivery {
            sender: 1,
            taken_at: date,
            error: text(),
            lost: 2,
            lost_at: date,
            lost_since: date,
        },
    };
    let above = FormerDirectory { id: DIRECTORY, owner: 1, group: 2, mode: 0o755, had_quota: false };
    let name = EventName { path: "f".to_owned(), directories: vec![above] };
    let more = EventDetails {
        moved_from: Some(name.clone()),
        has_entries: true,
        version: text(),
        records: vec![("r".to_owned(), vec![255])],
        changed_record: text(),
    };
    let (entry, entry_kind, length) = (EntryId::from_raw(3), EntryKind::File {}, Some(300));
    let event = Event {
        kind: Moved {},
        change: 6,
        date: TIME,
        name,
        entry,
        entry_kind,
        length,
        modified_ns: -1,
        more,
    };
    let kinds = [Created {}, Written {}, Changed {}, Removed {}, Moved {}, Marked {}, VersionRemoved {}];
    let attributes =
        Attributes { event_queues: vec!["a".to_owned()], owes_event: true, ..Attributes::default() };
    let encoded = [
        golden(&hex(&TOTALS), &EventTotals { queues: 1, watched_bytes: 2, webhook_bytes: 3, bytes_max: 300 }),
        golden(&hex(&queue.key()), &queue),
        hex(&EventQueue { directory: EntryId::default(), ..queue }.key()) + "\n",
        golden(&hex(&event_key(9, 300)), &event),
        golden("attributes", &attributes),
        golden_enum(EventKind::TAGS, &kinds, EventKind::tag),
    ];
    expect![[r#"
        40                   01010203ac02
        41000000000000000461 0109040161ac0205ad02060708c0843d010102c0843d030162040205c0843d06c0843d
        4100000000000000000000000000000009
        420000000000000009000000000000012c 010506c0843d016601040102ed0300030101ac020101016601040102ed030002010301620401017201ff050162
        attributes           011e0101611f01
        Created              0101
        Written              0102
        Changed              0103
        Removed              0104
        Moved                0105
        Marked               0106
        VersionRemoved       0107
    "#]]
    .assert_eq(&encoded.concat());
}
