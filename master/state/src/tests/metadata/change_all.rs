//! One command that changes the attributes of several entries.

use gfs_proto::time::UnixMs;

use crate::schema::command::CHANGE_ALL_LEVEL;
use crate::tests::user_sessions::{Users, at, by_id, change, user, with_mode};
use crate::{Address, Applied, AttributeChange, Command, Framed, Proposal, Rejected};

fn set_modes(modes: impl IntoIterator<Item = (Address, u32)>) -> Command {
    let parts = modes.into_iter().map(|(at, mode)| Framed(AttributeChange { at, changes: with_mode(mode) }));
    Command::ChangeAll { parts: parts.collect() }
}

fn applied_parts(reply: Result<Applied, Rejected>) -> Vec<bool> {
    let Ok(Applied::Published { files }) = reply else { panic!("{reply:?}") };
    files.iter().map(Option::is_some).collect()
}

#[test]
fn only_refused_changes_are_left_out() {
    let mut users = Users::new();
    for (path, owner) in [("/a", 1), ("/other", 2), ("/b", 1)] {
        users.add(path, owner, 0o666);
    }
    let command = set_modes(["/a", "/other", "/missing", "/b"].map(|path| (at(path), 0o600)));
    assert_eq!(applied_parts(users.run(&user(1, &[]), command)), [true, false, false, true]);
    assert_eq!(["/a", "/other", "/b"].map(|path| users.shown(path)), ["1:1 600", "2:2 666", "1:1 600"]);
}

#[test]
fn closing_a_directory_refuses_later_parts_below_it() {
    let mut users = Users::new();
    let ids = ["/d/", "/d/a", "/d/b"].map(|path| users.add(path, 1, 0o700));
    let command = set_modes([ids[1], ids[0], ids[2]].map(|id| (by_id(id), 0o600)));
    assert_eq!(applied_parts(users.run(&user(1, &[]), command)), [true, true, false]);
}

#[test]
fn entry_changes_only_once_in_a_command() {
    let mut users = Users::new();
    let id = users.add("/a", 1, 0o666);
    assert_eq!(applied_parts(users.admin(set_modes([(at("/a"), 0o600), (by_id(id), 0o400)]))), [true, false]);
    assert_eq!(users.shown("/a"), "1:1 600");
}

#[test]
fn repeated_group_does_not_undo_a_later_change() {
    let mut users = Users::new();
    users.add("/a", 1, 0o666);
    let request = users.next_request(&user(1, &[]));
    let command = set_modes([(at("/a"), 0o600)]);
    let proposal =
        Proposal { request: Some(request), first_unacked: request.sequence, now: UnixMs::default(), command };
    let first = users.world.apply(&proposal).reply;
    users.admin(change(at("/a"), with_mode(0o400))).unwrap();
    assert_eq!(users.world.apply(&proposal).reply, first);
    assert_eq!(applied_parts(first), [true]);
    assert_eq!(users.shown("/a"), "1:1 400");
}

#[test]
fn group_of_changes_waits_for_its_cluster_version() {
    let mut users = Users::at_cluster_version(CHANGE_ALL_LEVEL - 1);
    assert_eq!(users.admin(set_modes([(at("/"), 0o755)])), Err(Rejected::TooEarly {}));
}
