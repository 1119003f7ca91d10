//! Damaged or random bytes never cause a panic.

use gfs_proto::id::LogIndex;
use gfs_proto::time::UnixMs;
use proptest::prelude::*;

use super::{golden_later_versions, golden_version_1};
use crate::schema::codec::DecodeError;
use crate::tests::script::{self, World};
use crate::{Command, MemoryState, Overlay, Proposal, Reply, Table, View, apply, invariant};

/// A state with rows in every table.
fn populated() -> World {
    let mut world = World::with_servers();
    for line in [
        "open 1",
        "mkdir -p /a/b",
        "create /a/f #6:1",
        "create /a/g #6:2",
        "add e4 0 s1,s2,s3 s1",
        "add e4 1 s1,s2,s3 s1",
        "confirm c1 v1 @60",
        "rm /a/g #6:3",
        "mkdir /gone",
        "create /gone/h",
        "rm -r /gone",
    ] {
        let answer = world.line(line);
        assert!(!answer.contains("rejected"), "{line}: {answer}");
    }
    world
}

#[test]
fn newer_record_format_is_reported_as_unknown() {
    assert_eq!(Proposal::decode(&[2, 0]), Err(DecodeError::UnknownFormat(2)));
    assert_eq!(Proposal::decode(&[]), Err(DecodeError::Malformed));
    assert_eq!(Reply::decode(&[1, 0, 7]), Err(DecodeError::Malformed));
}

/// Regression test for a bug found by fuzzing: nothing would ever have removed the stored answer.
#[test]
fn command_that_ends_its_session_stores_no_answer() {
    let mut memory = MemoryState::default();
    let commands = golden_version_1::commands();
    let client = gfs_proto::id::ClientId::from_raw(2);
    let request = gfs_proto::id::RequestId { client, sequence: 1 };
    let gone = Proposal {
        request: Some(request),
        ..Proposal::internal(UnixMs::from_raw(u64::MAX), commands[3].clone())
    };
    let opened = Proposal::internal(UnixMs::from_raw(u64::MAX), commands[1].clone());
    let made = Proposal::internal(UnixMs::from_raw(1), commands[0].clone());
    let renewed = Proposal { first_unacked: 9, command: Command::RenewSession { client }, ..gone.clone() };
    for (index, proposal) in (1..).zip([
        made,
        opened,
        renewed,
        Proposal { request: Some(gfs_proto::id::RequestId { client, sequence: 9 }), ..gone },
    ]) {
        let outcome = apply(&memory, LogIndex::from_raw(index), &proposal);
        memory.write(outcome.writes);
        assert_eq!(invariant::check(&memory), Ok(()), "{proposal}");
    }
}

/// Regression test for a bug found by fuzzing: an entry that was deleted at the latest possible date looked
/// like the hidden copy of a snapshot.
#[test]
fn deleted_entry_is_not_taken_for_a_hidden_copy() {
    let mut memory = MemoryState::default();
    let commands = golden_version_1::commands();
    let mkdir = Command::Mkdir { path: script::path("/a"), parents: false };
    for (index, command) in (1..).zip([commands[0].clone(), mkdir, commands[6].clone()]) {
        let proposal = Proposal::internal(UnixMs::from_raw(u64::MAX), command);
        let outcome = apply(&memory, LogIndex::from_raw(index), &proposal);
        assert!(outcome.reply.is_ok(), "{proposal}");
        memory.write(outcome.writes);
        assert_eq!(invariant::check(&memory), Ok(()), "{proposal}");
    }
}

fn commands_harm_nothing(view: &dyn View) {
    for command in golden_version_1::commands().into_iter().chain(golden_later_versions::commands()) {
        let proposal = Proposal::internal(UnixMs::from_raw(1 << 40), command);
        let outcome = apply(view, LogIndex::from_raw(99), &proposal);
        assert!(!outcome.is_damaged() || outcome.writes.is_empty());
    }
}

/// Replaces each row and each key in turn by garbage, then applies every command. A command may be refused,
/// but must not panic.
#[test]
fn damaged_rows_never_panic() {
    let world = populated();
    for table in Table::ALL {
        for (key, value) in world.memory.scan(table, &[], &[0xff; 20], usize::MAX) {
            for garbage in
                [vec![], vec![1], vec![1, 0xff, 0xff], vec![9; 40], value[..value.len() / 2].to_vec()]
            {
                let mut overlay = Overlay::new(&world.memory);
                overlay.put(table, key.clone(), garbage);
                commands_harm_nothing(&overlay);
            }
            for garbage in [&key[..key.len() - 1], &key[..key.len() / 2], &[&key[..], &[7]].concat()] {
                let mut overlay = Overlay::new(&world.memory);
                overlay.put(table, garbage.to_vec(), value.clone());
                commands_harm_nothing(&overlay);
            }
        }
    }
}

fn mutated() -> impl Strategy<Value = Vec<u8>> {
    let samples: Vec<Vec<u8>> = golden_version_1::commands()
        .into_iter()
        .chain(golden_later_versions::commands())
        .map(|command| Proposal::internal(UnixMs::from_raw(5), command).encode())
        .collect();
    (proptest::sample::select(samples), proptest::collection::vec((any::<u16>(), any::<u8>()), 0..4))
        .prop_map(|(mut bytes, changes)| {
            for (at, byte) in changes {
                let at = usize::from(at) % bytes.len();
                bytes[at] = byte;
            }
            bytes
        })
}

proptest! {
    #![proptest_config(script::config(2000))]

    #[test]
    fn random_bytes_never_panic(
        bytes in prop_oneof![proptest::collection::vec(any::<u8>(), 0..60), mutated()],
    ) {
        thread_local!(static WORLD: MemoryState = populated().memory);
        if let Ok(proposal) = Proposal::decode(&bytes) {
            prop_assert_eq!(&proposal.encode(), &bytes);
            let mut memory = WORLD.with(MemoryState::clone);
            let outcome = apply(&memory, LogIndex::from_raw(99), &proposal);
            prop_assert!(!outcome.is_damaged());
            memory.write(outcome.writes);
            prop_assert_eq!(invariant::check(&memory), Ok(()));
        }
        if let Ok(reply) = Reply::decode(&bytes) {
            prop_assert_eq!(reply.encode(), bytes);
        }
    }
}
