//! Which changes give events, and who sees them.

use std::cell::Cell;

use gfs_proto::id::{ChunkHandle, LogIndex};
use gfs_proto::time::UnixMs;

use super::*;
use crate::tests::Counting;
use crate::tests::user_sessions::{at, make, user};
use crate::{Changes, EntryKind, Framed, Point, Proposal, SmallFile, WriteReport, apply};

const ROOM: u64 = 1 << 20;

#[test]
fn each_change_of_a_name_gives_one_event() {
    let (mut users, w) = with_queues(ROOM);
    users.world.run_lines(
        "make -p file /w/a/f; link /w/a/f /w/g; change /w/g mode=600; move /w/a /w/b; snapshot /w/b /w/c;
         make file /out; move -f /out /w/g; move /w/g /out; remove -r /w/c; xattr /out user.a 1; change /w mode=755",
    );
    assert!(users.world.line("make file /w/b").contains("rejected"));
    let names = "moved a to b/.., created c/.., created g, removed g, removed c/..";
    let memory = &users.world.memory;
    assert_eq!(
        told(memory, w, ""),
        format!("created a, created a/f, created g, changed a/f, changed g, {names}")
    );
    assert_eq!(told(memory, w, "h"), format!("created a, created a/f, created g, {names}"));
}

#[test]
fn uploads_and_the_keys_of_the_cluster_give_no_events() {
    let (mut users, w) = with_queues(ROOM);
    users.admin(open(EntryId::ROOT, "", ROOM)).unwrap();
    users.world.run_lines(
        "make -p file /w/.gfs-uploads/u/part; make file /w/.gfs-put-0123456789abcdef; make -p file /.gfs/keys/k;
         move /w/.gfs-uploads/u/part /w/whole; remove -r /w/.gfs-uploads; make file /w/.gfs-x",
    );
    assert_eq!(told(&users.world.memory, w, "h"), "created whole, created .gfs-x");
    assert_eq!(told(&users.world.memory, EntryId::ROOT, ""), "created w/whole, created w/.gfs-x");
}

#[test]
fn refused_file_of_a_group_leaves_no_event() {
    let (mut users, w) = with_queues(ROOM);
    let file = |path, length| {
        // No such handle was reserved, so a file with content is refused after it has got its name.
        let members = (0..length).map(|_| gfs_proto::id::ServerId::from_raw(1)).collect();
        let (handle, changes) = (ChunkHandle::from_raw(99), Changes::default());
        Framed(SmallFile { at: at(path), id: None, length, handle, members, changes })
    };
    users
        .admin(Command::PublishAll { files: vec![file("/w/a", 0), file("/w/b", 1), file("/w/c", 0)] })
        .unwrap();
    assert_eq!(told(&users.world.memory, w, ""), "created a, created c");
}

#[test]
fn write_in_place_is_told_once_when_its_writer_is_done() {
    let (mut users, w) = with_queues(ROOM);
    let file = users.add("/w/f", 7, 0o644);
    users.world.run_lines(&format!("add {file} 0 1 1; confirm c1 v1 0; note c1 v1/1 5; note c1 v1/2 9"));
    assert_eq!(told(&users.world.memory, w, "h"), "created f");
    // The leader has heard of all writes before the writer closes the file.
    let point = Point { version: gfs_proto::id::ChunkVersion::from_raw(1), serial: 2 };
    let writes = vec![WriteReport { handle: ChunkHandle::from_raw(1), point, length: 9 }];
    users.run(&user(7, &[]), Command::NoteWrites { writes, is_final: false }).unwrap();
    users.world.run_lines("note c1 v1/3 11");
    assert_eq!(told(&users.world.memory, w, "h"), "created f, written f");
    // This writer is killed, and its lease ends.
    users.world.run_lines("now 100; finish c1 v1/3 11; finish c1 v1/3 11");
    let lengths: Vec<_> = stored(&users.world.memory, w, "h").iter().map(|event| event.length).collect();
    assert_eq!(lengths, [Some(0), Some(9), Some(11)]);
}

#[test]
fn webhook_gets_the_records_that_an_object_had() {
    let (mut users, w) = with_queues(ROOM);
    users.world.run_lines("make file /w/f; xattr /w/f user.a 1; xattr /w/f trusted.gfs.s3 x; remove /w/f");
    let events = stored(&users.world.memory, w, "h");
    assert_eq!(told(&users.world.memory, w, "h"), "created f, changed f, removed f");
    assert_eq!(events[1].more.records, [("trusted.gfs.s3".to_owned(), b"x".to_vec())]);
    assert!(stored(&users.world.memory, w, "").iter().all(|event| event.more.records.is_empty()));
}

#[test]
fn user_sees_only_names_that_it_could_and_can_list() {
    let (mut users, w) = with_queues(ROOM);
    users.world.run_lines(
        "make directory /w/own mode=700 owner=1; make directory /w/blind mode=711; make directory /w/open;
         make file /w/own/a; make -p file /w/blind/sub/b; make file /w/open/c;
         move /w/own/a /w/a; move /w/a /w/own/again; move /w/own/again /w/blind/d",
    );
    let seen_by = |users: &Users, uid| told(&users.view(&user(uid, &[])), w, "");
    let first = "created own, created blind, created open";
    assert_eq!(seen_by(&users, 2), format!("{first}, created open/c, created a, removed a"));
    let of_owner = "moved own/a to a, moved a to own/again, removed own/again";
    assert_eq!(seen_by(&users, 1), format!("{first}, created own/a, created open/c, {of_owner}"));
    users.world.run_lines(
        "change /w/own mode=755; change /w/open mode=700; remove -r /w/blind; now 9000; collect 99",
    );
    let later = "changed own, changed open, removed blind/..";
    assert_eq!(seen_by(&users, 2), format!("{first}, created a, removed a, {later}"));
}

#[test]
fn names_stay_private_when_a_directory_above_is_opened() {
    let mut users = Users::new();
    users.add("/home/", 1, 0o100);
    let w = users.add("/home/w/", 1, 0o755);
    users.admin(open(w, "", ROOM)).unwrap();
    users.world.run_lines("make file /home/w/before; change /home mode=711; make file /home/w/after");
    let seen_by = |uid| told(&users.view(&user(uid, &[])), w, "");
    assert_eq!([1, 2].map(seen_by), ["created before, created after", "created after"]);
}

#[test]
fn new_names_elsewhere_read_no_further_row() {
    let rows_read = |users: &Users| {
        let view = Counting { base: &users.world.memory, rows: Cell::new(0) };
        let command = make("/other/f", EntryKind::File {}, Changes::default());
        let outcome = apply(&view, LogIndex::from_raw(99), &Proposal::internal(UnixMs::default(), command));
        (view.rows.get(), outcome.writes.len())
    };
    let (mut plain, mut watched) = (Users::new(), with_queues(ROOM).0);
    plain.add("/other/", 0, 0o755);
    watched.add("/other/", 0, 0o755);
    assert_eq!(rows_read(&watched), rows_read(&plain));
}
