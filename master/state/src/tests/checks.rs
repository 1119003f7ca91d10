//! Tests of the alarm, of the dates of backups, and of the checksums and invariants by which masters check themselves.

use std::collections::BTreeSet;

use expect_test::expect;
use gfs_proto::id::{LogIndex, MasterId};
use gfs_proto::time::UnixMs;

use super::World;
use super::generated::invariants::world_at_cluster_version;
use crate::admin::checks;
use crate::comparison::{add_writes, describe_row, examine_page};
use crate::schema::checks::{Alarm, FAULTS_MAX, Fault, Round};
use crate::schema::command::CHECKS_LEVEL;
use crate::{Applied, Command, MemoryState, Overlay, Proposal, Rejected, Table, View, alarm};

const DAY_MS: u64 = 24 * 3600 * 1000;

fn run(world: &mut World, command: Command) -> Result<Applied, Rejected> {
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply
}

fn fault(text: &str, masters: &[u64], rule: Option<&str>) -> Fault {
    let masters = masters.iter().copied().map(MasterId::from_raw).collect();
    Fault { text: text.to_owned(), masters, rule: rule.map(str::to_owned) }
}

fn stop(world: &mut World, fault: Fault) -> Option<Alarm> {
    run(world, Command::StopDeletions { faults: vec![fault] }).unwrap();
    alarm(&world.memory).unwrap()
}

fn world_with_files() -> World {
    let mut world = world_at_cluster_version(CHECKS_LEVEL.into());
    for line in ["mkdir /d", "create /d/secret", "add e3 0 1 1", "add e3 1 1 1", "create /gone", "rm /gone"] {
        let answer = world.line(line);
        assert!(!answer.contains("rejected"), "{line}: {answer}");
    }
    world
}

#[test]
fn commands_of_the_checks_wait_for_their_version() {
    let mut world = world_at_cluster_version((CHECKS_LEVEL - 1).into());
    for command in [Command::Compare { with_cache: true }, Command::NoteBackup {}] {
        assert_eq!(run(&mut world, command), Err(Rejected::TooEarly {}));
    }
}

#[test]
fn alarm_refuses_only_what_deletes_for_good() {
    let mut world = world_with_files();
    stop(&mut world, fault("a", &[2], None));
    assert!(world.line("rm /d/secret").contains("in the trash"));
    assert!(!world.line("undelete e3 /back").contains("rejected"));
    world.now = 5000;
    for line in ["collect 100", "expedite e4", "release"] {
        assert!(world.line(line).contains("deletions are stopped"), "{line}");
    }
    assert_eq!(world.line("counters"), "2 files, 2 directories, 2 chunks, 0 sessions");
    run(&mut world, Command::ResumeDeletions {}).unwrap();
    world.line("collect 100");
    assert_eq!(world.line("counters"), "1 files, 2 directories, 2 chunks, 0 sessions");
}

#[test]
fn alarm_keeps_its_date_and_a_limited_number_of_faults() {
    let mut world = world_with_files();
    world.now = 7;
    stop(&mut world, fault("first", &[2], None));
    world.now = 8;
    assert_eq!(stop(&mut world, fault("first", &[2], None)).unwrap().faults.len(), 1);
    (0..30).for_each(|number| drop(stop(&mut world, fault(&number.to_string(), &[2], None))));
    let alarm = stop(&mut world, fault("another master", &[3], None)).unwrap();
    assert_eq!((alarm.since.raw(), alarm.faults.len()), (7, 17));
    let last = (4..100).filter_map(|master| stop(&mut world, fault("more", &[master], None))).last();
    assert_eq!(last.unwrap().faults.len(), FAULTS_MAX);
}

#[test]
fn accepted_invariant_is_quiet_until_a_flawless_round() {
    let mut world = world_with_files();
    stop(&mut world, fault("a", &[], Some("rule"))).unwrap();
    run(&mut world, Command::ResumeDeletions {}).unwrap();
    assert_eq!(stop(&mut world, fault("b", &[], Some("rule"))), None);
    assert!(stop(&mut world.clone(), fault("b", &[], Some("other rule"))).is_some());
    assert!(stop(&mut world.clone(), fault("b", &[2], Some("rule"))).is_some(), "one master alone breaks it");
    run(&mut world, Command::NoteRound { round: Round::default(), was_flawless: false }).unwrap();
    assert_eq!(stop(&mut world, fault("b", &[], Some("rule"))), None);
    run(&mut world, Command::NoteRound { round: Round::default(), was_flawless: true }).unwrap();
    assert!(stop(&mut world, fault("b", &[], Some("rule"))).is_some());
}

#[test]
fn broken_invariant_counts_more_than_a_majority() {
    let ids = |raw: &[u64]| raw.iter().copied().map(MasterId::from_raw).collect::<BTreeSet<_>>();
    let faults = vec![fault("differs", &[3], None), fault("broken", &[1, 2], Some("rule"))];
    let alarm = Alarm { since: UnixMs::default(), faults };
    assert_eq!(alarm.odd_masters(&ids(&[1, 2, 3])), ids(&[1, 2]));
    assert_eq!(alarm.odd_masters(&ids(&[1, 2])), ids(&[]), "none is left to copy from");
    assert_eq!(alarm.odd_masters(&ids(&[4, 5])), ids(&[]));
}

#[test]
fn backup_is_due_after_the_last_one_or_the_setting() {
    let mut world = world_with_files();
    let mut due_day_after = |day: u64, command| {
        world.now = day * DAY_MS;
        run(&mut world, command).unwrap();
        checks::backups(&world.memory).unwrap().due_at().map(|due| due.raw() / DAY_MS)
    };
    let every = |days: u64| Command::SetBackupPeriod { period_ms: days * DAY_MS };
    assert_eq!(due_day_after(1, Command::Compare { with_cache: false }), None);
    assert_eq!(due_day_after(2, every(7)), Some(9));
    assert_eq!(due_day_after(3, every(7)), Some(9));
    assert_eq!(due_day_after(4, Command::NoteBackup {}), Some(11));
    assert_eq!(due_day_after(5, every(1)), Some(5));
    assert_eq!(due_day_after(6, every(0)), None);
    let mut world = world_with_files();
    world.now = DAY_MS;
    run(&mut world, Command::NoteBackup {}).unwrap();
    assert_eq!(checks::backups(&world.memory).unwrap().due_at(), Some(UnixMs::from_raw(3 * DAY_MS)));
}

fn without_row(memory: &MemoryState, table: Table, key: &[u8]) -> MemoryState {
    let mut change = Overlay::new(memory);
    change.remove(table, key.to_vec());
    let mut spoiled = memory.clone();
    spoiled.write(change.into_writes());
    spoiled
}

#[test]
fn each_missing_row_of_the_tree_breaks_an_invariant() {
    let memory = world_with_files().memory;
    let mut found = String::new();
    for table in [Table::Entry, Table::Name, Table::FileChunk, Table::Chunk, Table::Trash] {
        // Only the checks of totals miss the sums of a directory.
        for (key, _) in
            memory.scan(table, &[], &[0xff], 99).into_iter().filter(|(key, _)| key.get(8..) != Some(&[1]))
        {
            let spoiled = without_row(&memory, table, &key);
            let broken = Table::ALL.into_iter().find_map(|table| {
                let (key, rule) = examine_page(&spoiled, table, &[]).broken.pop()?;
                Some(format!("{}: {rule}", describe_row(table, &key)))
            });
            found += &format!("{} -> {}\n", describe_row(table, &key), broken.unwrap());
        }
    }
    expect![[r#"
        table entry, e1 -> table entry, e2: the entry has no directory
        table entry, e2 -> table entry, e3: the entry has no directory
        table entry, e3 -> table name, a name in e2: the name leads to no entry
        table entry, e4 -> table trash, e4: the deleted entry does not exist
        table name, a name in e1 -> table entry, e2: the entry's name does not lead to it
        table name, a name in e2 -> table entry, e3: the entry's name does not lead to it
        table file_chunk, index 0 of e3 -> table file_chunk, index 1 of e3: the file lacks the chunk before this one
        table file_chunk, index 1 of e3 -> table entry, e3: the file lacks its last chunk
        table chunk, c1 -> table system, a row of kind 24: the listed grant is not pending
        table chunk, c2 -> table system, a row of kind 24: the listed grant is not pending
        table trash, e4 -> table entry, e4: the deleted entry is not in the trash
    "#]].assert_eq(&found);
}

/// Masters of two releases compare these.
#[test]
fn checksums_of_states_keep_their_golden_bytes() {
    let mut world = world_with_files();
    let create = Command::Create { path: super::script::path("/new"), replication: 0 };
    let writes = world.apply(&Proposal::internal(UnixMs::from_raw(9), create)).writes;
    let pages = Table::ALL.map(|table| examine_page(&world.memory, table, &[]).crc);
    expect!["f0933cdf [08d5643b, dc4cf22d, f253839e, 22f930ce, e69a5430, 00000000, a00da39b]"]
        .assert_eq(&format!("{:08x} {pages:08x?}", add_writes(0, LogIndex::from_raw(300), &writes)));
}
