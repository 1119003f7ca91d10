//! Quotas as users meet them: with the trash, with held files, and at the end of an upload.

use gfs_proto::id::{ChunkIndex, EntryId};

use crate::lookup::read;
use crate::metadata::quota;
use crate::schema::actor::Actor;
use crate::schema::attributes::{FormerDirectory, TRASH_INHERITED};
use crate::schema::codec::encode;
use crate::schema::command::{RELEASED_QUOTA_LEVEL, USER_TRASH_LEVEL};
use crate::schema::format;
use crate::schema::reply::{Denial, Quota};
use crate::tests::script::{TRASH_MS, path};
use crate::tests::user_sessions::{Users, at, change, denial, make, remove, rename, user};
use crate::{Applied, Attributes, Changes, Command, Condition, EntryKind, KindFilter, Rejected};

const ALICE: u32 = 2001;

/// Alice's directory `/q`, which may have 100 bytes in 5 entries.
struct Home {
    users: Users,
    alice: Actor,
}

impl Home {
    fn at_cluster_version(level: u32) -> Self {
        let mut users = Users::at_cluster_version(level);
        users.add("/q/", ALICE, 0o700);
        users.world.line("change /q bytes=100 entries=5");
        Self { users, alice: user(ALICE, &[]) }
    }
    fn run(&mut self, command: Command) -> Result<Applied, Rejected> {
        self.users.run(&self.alice, command)
    }
    /// Makes a file with one chunk, as an administrator.
    fn add_file(&mut self, text: &str, length: u32) -> EntryId {
        let file = self.users.add(text, ALICE, 0o600);
        self.users.world.line(&format!("add {file} 0 s1 s1"));
        self.report_length(file, length);
        file
    }
    fn report_length(&mut self, file: EntryId, length: u32) {
        let handle = read::file_chunk(&self.users.world.memory, file, ChunkIndex::default()).unwrap();
        assert_eq!(self.users.world.line(&format!("note {handle} v1/{length} {length}")), "done");
    }
    fn bytes_left(&self) -> u64 {
        let home = self.users.entry("/q").id;
        let view = self.users.view(&self.alice);
        let ancestors = crate::lookup::path_walk::directories_down_to(&view, home).unwrap();
        quota::bytes_left(&view, &ancestors).unwrap().unwrap()
    }
    fn collect_at(&mut self, now: u64) {
        self.users.world.line(&format!("now {now}"));
        assert!(self.users.world.line("collect 99").starts_with("collected"));
    }
}

fn over(what: Quota, limit: u64) -> Rejected {
    Rejected::OverQuota { directory: "/q".to_owned(), what, limit }
}
fn delete(text: &str) -> Command {
    Command::Delete { path: path(text), recursive: true }
}
fn with_trash(trash_ms: u64) -> Changes {
    Changes { trash_ms: Some(trash_ms), ..Changes::default() }
}

#[test]
fn trash_counts_for_users_until_it_is_gone() {
    let mut home = Home::at_cluster_version(USER_TRASH_LEVEL);
    let tree = home.users.add("/q/d/", ALICE, 0o700);
    home.add_file("/q/d/f", 60);
    let (file, other) = (home.add_file("/q/f", 30), home.add_file("/q/g", 1));
    home.run(delete("/q/d")).unwrap();
    home.run(delete("/q/f")).unwrap();
    assert_eq!(home.bytes_left(), 9);
    let other = read::entry(&home.users.world.memory, other).unwrap();
    let refused = quota::check_growth(&home.users.view(&home.alice), &other, 10);
    assert_eq!(refused, Err(over(Quota::BytesWithTrash {}, 100)));
    assert_eq!(quota::check_growth(&home.users.world.memory, &other, 10), Ok(()), "an administrator");
    let empty = |text| make(text, EntryKind::File {}, Changes::default());
    home.run(empty("/q/fifth")).unwrap();
    assert_eq!(home.run(empty("/q/sixth")), Err(over(Quota::EntriesWithTrash {}, 5)));

    home.run(Command::Undelete { entry: file, target: path("/q/f") }).unwrap();
    assert_eq!(home.bytes_left(), 9);
    home.run(Command::Expedite { entry: tree }).unwrap();
    assert_eq!(home.bytes_left(), 69);
    home.run(delete("/q/f")).unwrap();
    home.collect_at(TRASH_MS);
    assert_eq!(home.bytes_left(), 99);
}

#[test]
fn deleted_file_counts_while_it_is_held() {
    for deleted in ["/q/d/f", "/q/d"] {
        let mut home = Home::at_cluster_version(USER_TRASH_LEVEL);
        home.users.world.line("change /q trash=0");
        home.users.add("/q/d/", ALICE, 0o700);
        let (file, client) = (home.add_file("/q/d/f", 60), home.users.session(&home.alice));
        home.run(Command::Hold { file, client }).unwrap();
        home.run(delete(deleted)).unwrap();
        home.collect_at(0);
        assert_eq!(home.bytes_left(), 40, "{deleted}");
        let write =
            |home: &Home| quota::check_write(&home.users.view(&home.alice), file, ChunkIndex::default());
        assert_eq!(write(&home), Ok(()));
        home.report_length(file, 101);
        assert_eq!(write(&home), Err(over(Quota::BytesWithTrash {}, 100)));
        home.run(Command::Release { file, client }).unwrap();
        home.collect_at(60_000);
        assert_eq!(home.bytes_left(), 100);
    }
}

#[test]
fn release_frees_the_quota_of_an_expired_file() {
    for (level, now, left) in
        [(RELEASED_QUOTA_LEVEL, 10, 100), (RELEASED_QUOTA_LEVEL, 0, 40), (RELEASED_QUOTA_LEVEL - 1, 10, 40)]
    {
        let mut home = Home::at_cluster_version(level);
        home.users.world.line("change /q trash=10");
        let (file, client) = (home.add_file("/q/f", 60), home.users.session(&home.alice));
        home.run(Command::Hold { file, client }).unwrap();
        home.run(delete("/q/f")).unwrap();
        home.collect_at(now);
        assert_eq!(home.bytes_left(), 40);
        home.run(Command::Release { file, client }).unwrap();
        assert_eq!(home.bytes_left(), left, "version {level} at {now}");
    }
}

#[test]
fn deleted_entry_may_outlast_its_quota() {
    let mut home = Home::at_cluster_version(USER_TRASH_LEVEL);
    let file = home.add_file("/q/f", 60);
    home.run(remove(at("/q/f"), KindFilter::Any {})).unwrap();
    home.users.world.line("remove --forever /q");
    home.collect_at(0);
    home.report_length(file, 70);
    home.collect_at(TRASH_MS);
    assert_eq!(read::counters(&home.users.world.memory).unwrap().files, 0);
}

#[test]
fn upload_that_exceeds_the_quota_gets_no_name() {
    let finish = |length| Command::Move {
        source: at("/q/hidden"),
        target: at("/q/f"),
        replace: false,
        condition: Condition::default(),
        length: Some(length),
        changes: Changes::default(),
    };
    let mut home = Home::at_cluster_version(USER_TRASH_LEVEL);
    let entry = home.add_file("/q/hidden", 50);
    assert_eq!(home.run(finish(101)), Err(over(Quota::Bytes {}, 100)));
    assert_eq!(home.run(finish(49)), Err(Rejected::Changed { entry }));
    home.run(finish(100)).unwrap();

    let mut older = Home::at_cluster_version(USER_TRASH_LEVEL - 1);
    let file = older.add_file("/q/hidden", 50);
    older.run(finish(101)).unwrap();
    older.run(delete("/q/f")).unwrap();
    assert_eq!(read::entry(&older.users.world.memory, file).unwrap().more.deleted_from, []);
    assert_eq!(older.bytes_left(), 100);
}

#[test]
fn users_lengthen_no_trash_time_under_a_quota() {
    let mut home = Home::at_cluster_version(USER_TRASH_LEVEL);
    home.users.world.line("change /q trash=10 entries=0");
    home.users.add("/q/f", ALICE, 0o600);
    let longer = || with_trash(11);
    let publish = |text| Command::Publish {
        at: at(text),
        replace: true,
        condition: Condition::default(),
        length: 0,
        handle: Default::default(),
        members: Vec::new(),
        changes: longer(),
    };
    for command in [
        change(at("/q"), longer()),
        change(at("/q"), with_trash(TRASH_INHERITED)),
        change(at("/q/f"), longer()),
        make("/q/g", EntryKind::File {}, longer()),
        Command::Make { at: at("/q/d/e"), kind: EntryKind::Directory {}, parents: true, changes: longer() },
        rename("/q/f", "/q/g", longer()),
        publish("/q/f"),
    ] {
        assert_eq!(denial(home.run(command.clone())), Some(Denial::TrashTime {}), "{command}");
    }
    for time in [0, 10, TRASH_INHERITED] {
        home.run(change(at("/q/f"), with_trash(time))).unwrap();
    }
    // A file that replaces another one keeps the time that an administrator has given to that.
    home.users.admin(change(at("/q/f"), longer())).unwrap();
    home.run(publish("/q/f")).unwrap();
    home.users.world.line("change /q bytes=0");
    home.run(change(at("/q"), longer())).unwrap();
    Home::at_cluster_version(USER_TRASH_LEVEL - 1).run(change(at("/q"), with_trash(TRASH_MS + 1))).unwrap();
}

#[test]
fn rows_of_deleted_entries_keep_their_golden_bytes() {
    let former = FormerDirectory { id: EntryId::from_raw(2), owner: 3, group: 4, mode: 5, had_quota: true };
    let more = Attributes {
        deleted_from: vec![former],
        counted_entries: 6,
        counted_bytes: 7,
        ..Attributes::default()
    };
    assert_eq!(encode(&more), [1, 18, 1, 2, 3, 4, 5, 1, 19, 6, 20, 7]);
    assert_eq!(format::trash_sums_key(EntryId::from_raw(2)), [0, 0, 0, 0, 0, 0, 0, 2, 6]);
}
