//! After masters were restored from a backup, later copies take the place of lost chunks.

use gfs_proto::id::{ChunkHandle, ChunkIndex, EntryId, ServerId};
use gfs_proto::time::UnixMs;

use crate::lookup::read;
use crate::schema::command::{PRECONDITIONS_LEVEL, RESTORE_CHECKS_LEVEL};
use crate::tests::script::{World, path};
use crate::{Applied, Command, Proposal, Rejected};

const FILE: EntryId = EntryId::from_raw(2);
/// A handle that the state never gave out: it is skipped.
const COPY: ChunkHandle = ChunkHandle::from_raw(50);

fn replace(world: &mut World, (lost, copy): (u64, ChunkHandle), is_last: bool) -> Result<Applied, Rejected> {
    let command = Command::ReplaceLost {
        file: FILE,
        index: ChunkIndex::from_raw(1),
        lost: ChunkHandle::from_raw(lost),
        copy,
        members: vec![ServerId::from_raw(1), ServerId::from_raw(2)],
        is_last,
    };
    world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply
}

/// A file of three chunks, in a state that was restored.
fn restored() -> World {
    let mut world = World::with_attributes();
    for line in ["level 5", "create /f", "add e2 0 1,2 1", "add e2 1 1,2 1", "add e2 2 1,2 1"] {
        world.line(line);
    }
    for chunk in ["c1", "c2", "c3"] {
        world.line(&format!("confirm {chunk} v1 0"));
        world.line(&format!("finish {chunk} v1/1 67108864"));
    }
    world.line("skip");
    world
}

fn file(world: &World) -> (Vec<u64>, Option<u64>) {
    let chunks = read::file_chunks(&world.memory, FILE, ChunkIndex::default(), 9).unwrap();
    let length = read::stat(&world.memory, &path("/f")).unwrap().length();
    (chunks.iter().map(|(_, chunk)| chunk.handle.raw()).collect(), length)
}

#[test]
fn file_ends_with_the_copy_if_all_later_chunks_are_lost() {
    let mut world = restored();
    assert_eq!(file(&world), (vec![1, 2, 3], Some(3 << 26)));
    replace(&mut world, (2, COPY), true).unwrap();
    assert_eq!(file(&world), (vec![1, 50], None), "a replica has to tell the length");
    world.line("finish c50 v1/0 300");
    assert_eq!(file(&world), (vec![1, 50], Some((1 << 26) + 300)));
}

#[test]
fn later_chunks_stay_if_they_are_not_lost() {
    let mut world = restored();
    replace(&mut world, (2, COPY), false).unwrap();
    assert_eq!(file(&world), (vec![1, 50, 3], Some(3 << 26)));
}

#[test]
fn only_unknown_copies_replace_a_chunk_and_only_once() {
    let mut world = restored();
    assert!(matches!(
        replace(&mut world, (2, ChunkHandle::from_raw(3)), true),
        Err(Rejected::BadGrant { .. })
    ));
    replace(&mut world, (2, COPY), true).unwrap();
    assert!(matches!(replace(&mut world, (2, COPY), true), Err(Rejected::NoSuchChunk { .. })));
}

#[test]
fn chunk_that_was_granted_since_the_restore_is_not_replaced() {
    for (level, granted, is_last, is_restoring, is_replaced) in [
        (24, 2, false, false, true),
        (25, 2, false, false, false),
        (25, 3, false, false, true),
        (25, 3, true, false, false),
        (25, 2, true, true, true),
    ] {
        let mut world = restored();
        world.run_lines(&format!("level {level}; grant c{granted} v1 1,2 1,2 1"));
        let version = read::chunk(&world.memory, ChunkHandle::from_raw(granted)).unwrap().version;
        world.run_lines(&format!("confirm c{granted} {version} 9"));
        if is_restoring {
            let begin = Command::BeginIncarnation { former: Vec::new() };
            world.apply(&Proposal::internal(UnixMs::default(), begin)).reply.unwrap();
        }
        let expected =
            if is_replaced { Ok(Applied::Done {}) } else { Err(Rejected::Changed { entry: FILE }) };
        assert_eq!(replace(&mut world, (2, COPY), is_last), expected, "version {level}, c{granted}");
    }
}

#[test]
fn later_restart_hides_no_grant_since_the_restore() {
    let mut world = restored();
    world.run_lines("level 25; grant c2 v1 1,2 1,2 1");
    let version = read::chunk(&world.memory, ChunkHandle::from_raw(2)).unwrap().version;
    world.run_lines(&format!("confirm c2 {version} 9; skip"));
    assert_eq!(replace(&mut world, (2, COPY), false), Err(Rejected::Changed { entry: FILE }));
    world.run_lines(&format!("grant c2 {version} 1,2 1,2 1"));
    let refused = replace(&mut world, (2, COPY), false);
    assert_eq!(refused, Err(Rejected::Changed { entry: FILE }), "nor does an unconfirmed grant");
    let later_copy = ChunkHandle::from_raw(version.raw());
    assert_eq!(replace(&mut world, (2, later_copy), false), Ok(Applied::Done {}));
}

#[test]
fn chunk_that_was_added_since_the_restore_is_not_cut_off() {
    for level in PRECONDITIONS_LEVEL..=RESTORE_CHECKS_LEVEL {
        let mut world = restored();
        world.run_lines(&format!("level {level}; add e2 3 1,2 1"));
        let before = file(&world);
        let refused = replace(&mut world, (2, COPY), true);
        assert_eq!(refused, Err(Rejected::Changed { entry: FILE }), "version {level}");
        assert_eq!(file(&world), before);
    }
}
