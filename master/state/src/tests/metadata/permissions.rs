//! Owners and modes, where they differ from Linux or go beyond it. `tests/generated/against_kernel.rs` checks the rest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use gfs_proto::id::{ChunkHandle, EntryId, ServerId};
use gfs_proto::path::FilePath;
use gfs_proto::pattern::PathPattern;
use gfs_proto::time::UnixMs;

use crate::lookup::find::Search;
use crate::lookup::permissions::{self, DataUse};
use crate::lookup::read::{self, NameFilter};
use crate::lookup::{path_permissions, path_walk};
use crate::metadata::extended_attributes;
use crate::schema::actor::{Actor, ActorKind, Ownership};
use crate::schema::codec::encode;
use crate::schema::command::USER_TRASH_LEVEL;
use crate::schema::reply::Denial;
use crate::schema::table::SearchCache;
use crate::tests::Counting;
use crate::tests::script::path;
use crate::tests::user_sessions::{
    Users, at, by_id, change, denial, make, remove, rename, set_extended, user, with_mode,
};
use crate::{Address, Applied, Changes, Command, EntryKind, KindFilter, Rejected, Row, Table, View};

const ALICE: u32 = 2001;
const BOB: u32 = 2002;

/// Alice, Bob, and a state with a directory for each of them and `/tmp`.
fn homes() -> (Users, Actor, Actor) {
    let mut users = Users::new();
    users.add("/alice/", ALICE, 0o755);
    users.add("/bob/", BOB, 0o755);
    users.add("/tmp/", 0, 0o1777);
    (users, user(ALICE, &[]), user(BOB, &[]))
}
fn host(kind: ActorKind) -> Actor {
    Actor { token: kind.tag().into(), kind, uid: 0, gid: 0, groups: vec![100], confinement: None }
}
fn names(view: &dyn View, directory: &Address) -> Result<Vec<String>, Rejected> {
    let page = read::list_entries(view, directory, NameFilter::default(), 100)?;
    Ok(page.items.iter().map(|entry| entry.name().to_owned()).collect())
}
fn found(view: &dyn View, pattern: Option<&str>, after: Option<&str>) -> Vec<String> {
    let pattern = pattern.map(|pattern| PathPattern::parse(pattern).unwrap());
    let search = Search {
        at: at("/"),
        name: None,
        path: pattern,
        depth_max: u32::MAX,
        is_from_above: false,
        matches: &|_| true,
    };
    let page = search.page(view, after.map(path).as_ref(), 100).unwrap();
    page.items.into_iter().map(|(path, _)| path).collect()
}
fn trash_of(view: &dyn View) -> Vec<String> {
    let page = read::restorable_entries(view, UnixMs::default(), &FilePath::root(), None, 100).unwrap();
    page.items.into_iter().map(|(trashed, _)| trashed.path).collect()
}
fn snapshot(source: &str, target: &str) -> Command {
    Command::Snapshot { source: path(source), target: path(target) }
}
fn add_chunk(file: EntryId) -> Command {
    let primary = ServerId::from_raw(1);
    Command::AddChunk { file, expected_count: 0, members: vec![primary], primary }
}
fn add_file(text: &str, entry: EntryId) -> Command {
    let (handle, members, changes) = (ChunkHandle::default(), Vec::new(), Changes::default());
    Command::Add { at: at(text), entry, length: 0, handle, members, changes }
}

#[test]
fn guessed_ids_do_not_get_around_private_directories() {
    let (mut users, alice, bob) = homes();
    users.add("/alice/private/", ALICE, 0o700);
    let directory = users.add("/alice/private/open/", ALICE, 0o777);
    let file = users.add("/alice/private/open/f", ALICE, 0o666);
    let (client, members) = (users.session(&bob), vec![ServerId::from_raw(1)]);
    let new = Address { base: directory, ..at("/new") };
    for command in [
        add_chunk(file),
        Command::Truncate { file, length: 0, cut: None },
        Command::PublishInto { file, length: 1, handle: ChunkHandle::from_raw(1), members },
        Command::Hold { file, client },
        Command::Claim { directory, client, ids: 1 },
        Command::Link { at: by_id(file), target: at("/bob/link") },
        Command::Make { at: new, kind: EntryKind::File {}, parents: true, changes: Changes::default() },
        remove(by_id(file), KindFilter::Any {}),
        set_extended(by_id(file), "user.a"),
        change(by_id(file), Changes { modified_now: true, ..Changes::default() }),
    ] {
        assert_eq!(denial(users.run(&bob, command.clone())), Some(Denial::Search {}), "{command}");
    }
    assert_eq!(denial(names(&users.view(&bob), &by_id(directory))), Some(Denial::Search {}));
    assert_eq!(
        denial(permissions::file_for(&users.view(&bob), file, DataUse::Read)),
        Some(Denial::Search {})
    );
    assert_eq!(names(&users.view(&alice), &by_id(directory)).unwrap(), ["f"]);
}

#[test]
fn ids_reach_entries_of_a_directory_that_has_only_x() {
    let (mut users, _, bob) = homes();
    users.add("/alice/blind/", ALICE, 0o711);
    let file = users.add("/alice/blind/f", ALICE, 0o644);
    assert_eq!(denial(permissions::file_for(&users.view(&bob), file, DataUse::Read)), None);
}

#[test]
fn id_of_a_linked_file_needs_one_of_its_first_names() {
    let (mut users, _, bob) = homes();
    users.add("/alice/private/", ALICE, 0o700);
    users.add("/alice/public/", ALICE, 0o755);
    let file = users.add("/alice/private/0", ALICE, 0o644);
    let link = |name: &str| Command::Link { at: by_id(file), target: at(name) };
    users.admin(link("/alice/public/f")).unwrap();
    assert_eq!(path_permissions::entry_by_id(&users.view(&bob), file).unwrap().name(), "f");
    assert_eq!(denial(users.run(&bob, remove(by_id(file), KindFilter::Any {}))), Some(Denial::Search {}));
    for number in 1..8 {
        users.admin(link(&format!("/alice/private/{number}"))).unwrap();
    }
    assert_eq!(denial(path_permissions::entry_by_id(&users.view(&bob), file)), Some(Denial::Search {}));
}

#[test]
fn owner_may_use_the_content_whatever_the_mode() {
    let (mut users, alice, bob) = homes();
    let file = users.add("/alice/f", ALICE, 0o004);
    assert_eq!(denial(users.run(&bob, add_chunk(file))), Some(Denial::Write {}));
    assert_eq!(denial(users.run(&alice, add_chunk(file))), None);
    assert_eq!(denial(permissions::file_for(&users.view(&alice), file, DataUse::Read)), None);
    let program = users.add("/alice/program", ALICE, 0o711);
    assert_eq!(
        denial(permissions::file_for(&users.view(&bob), program, DataUse::Read)),
        Some(Denial::Read {})
    );
}

#[test]
fn other_writers_remove_the_set_id_bits_first() {
    let (mut users, _, bob) = homes();
    let file = users.add("/alice/f", ALICE, 0o6777);
    assert_eq!(denial(users.run(&bob, add_chunk(file))), Some(Denial::SetId {}));
    assert_eq!(denial(users.run(&bob, change(by_id(file), with_mode(0o776)))), Some(Denial::Owner {}));
    users.run(&bob, change(by_id(file), with_mode(0o777))).unwrap();
    assert_eq!(denial(users.run(&bob, add_chunk(file))), None);
}

#[test]
fn listings_and_searches_need_both_r_and_x() {
    let (mut users, _, bob) = homes();
    for (name, mode) in [("r", 0o744), ("rx", 0o755), ("x", 0o711)] {
        users.add(&format!("/alice/{name}/"), ALICE, mode);
        users.add(&format!("/alice/{name}/f"), ALICE, 0o644);
    }
    users.add("/alice/x/g/", ALICE, 0o755);
    users.add("/alice/x/g/h", ALICE, 0o644);
    let view = users.view(&bob);
    assert_eq!(denial(names(&view, &at("/alice/r"))), Some(Denial::List {}));
    let all = ["/", "/alice", "/alice/r", "/alice/rx", "/alice/rx/f", "/alice/x", "/bob", "/tmp"];
    assert_eq!(found(&view, None, None), all);
    let search = Search {
        at: at("/"),
        name: None,
        path: None,
        depth_max: 9,
        is_from_above: false,
        matches: &|_| false,
    };
    let closed = search.page(&view, None, 100).unwrap().closed;
    assert_eq!(closed.iter().map(|closed| &*closed.path).collect::<Vec<_>>(), ["/alice/r", "/alice/x"]);
    assert_eq!(found(&view, None, Some("/alice/x/a")), ["/bob", "/tmp"]);
    assert_eq!(found(&view, Some("/alice/*/*"), None), ["/alice/rx/f"]);
    assert_eq!(found(&view, Some("/alice/*/f"), None), ["/alice/rx/f", "/alice/x/f"]);
    assert_eq!(found(&view, Some("/alice/x/f/*"), Some("/alice/x/g")), [""; 0]);
}

#[test]
fn only_the_owner_of_the_top_removes_a_whole_tree() {
    let (mut users, alice, _) = homes();
    users.add("/alice/of-bob/", BOB, 0o777);
    users.add("/alice/of-bob/f", ALICE, 0o666);
    users.add("/alice/own/", ALICE, 0o755);
    users.add("/alice/own/of-bob/", BOB, 0o700);
    users.add("/alice/own/of-bob/f", BOB, 0o600);
    let delete = |text| Command::Delete { path: path(text), recursive: true };
    assert_eq!(denial(users.run(&alice, delete("/alice/of-bob"))), Some(Denial::Tree {}));
    assert_eq!(denial(users.run(&alice, delete("/alice/own"))), None);
}

#[test]
fn copies_keep_their_owners_and_lose_set_id_bits() {
    for is_large in [false, true] {
        let (mut users, alice, bob) = homes();
        users.add("/alice/d/", ALICE, 0o755);
        users.add("/alice/d/program", 0, 0o6755);
        users.add("/alice/d/secret", BOB, 0o600);
        let mut copy = |actor: &Actor, source: &str, target: &str| {
            if !is_large {
                return users.run(actor, snapshot(source, target));
            }
            let request = users.next_request(actor);
            users.admin(Command::BeginSnapshot { source: path(source), target: path(target), request })?;
            let root = read::running_snapshot(&users.world.memory).unwrap().unwrap().root;
            // The first step only makes the cut.
            users.admin(Command::BuildSnapshot { root, limit: 100 })?;
            users.admin(Command::BuildSnapshot { root, limit: 100 })
        };
        assert_eq!(denial(copy(&bob, "/alice/d", "/bob/d")), Some(Denial::Tree {}));
        assert_eq!(denial(copy(&alice, "/alice/d", "/bob/d")), Some(Denial::ChangeNames {}));
        assert_eq!(denial(copy(&alice, "/alice/d/secret", "/alice/f")), Some(Denial::Read {}));
        copy(&alice, "/alice/d", "/alice/e").unwrap();
        copy(&bob, "/alice/d/program", "/bob/program").unwrap();
        let shown = ["/alice/e/program", "/alice/e/secret", "/bob/program"].map(|text| users.shown(text));
        assert_eq!(shown, ["0:0 755", "2002:2002 600", "2002:2002 755"]);
    }
}

#[test]
fn large_snapshot_keeps_the_rights_of_an_ended_session() {
    let (mut users, alice, _) = homes();
    users.add("/alice/d/", ALICE, 0o755);
    let request = users.next_request(&alice);
    users
        .admin(Command::BeginSnapshot { source: path("/alice/d"), target: path("/tmp/d"), request })
        .unwrap();
    users.admin(Command::CloseSession { client: request.client }).unwrap();
    users.admin(change(at("/tmp"), with_mode(0o755))).unwrap();
    let root = read::running_snapshot(&users.world.memory).unwrap().unwrap().root;
    let built = users.admin(Command::BuildSnapshot { root, limit: 100 });
    assert_eq!(built, Ok(Applied::Built { rows: 0, more: false, still_writable: None }));
    assert_eq!(names(&users.world.memory, &at("/tmp")).unwrap(), [""; 0]);
}

#[test]
fn deleted_entries_belong_to_their_owner() {
    let (mut users, alice, bob) = homes();
    let entry = users.add("/bob/d/", ALICE, 0o777);
    let file = users.add("/bob/d/f", BOB, 0o666);
    users.admin(Command::Delete { path: path("/bob/d"), recursive: true }).unwrap();
    assert_eq!((trash_of(&users.view(&alice)), trash_of(&users.view(&bob))), (vec!["/bob/d".into()], vec![]));
    assert_eq!(
        path_permissions::entry_by_id(&users.view(&bob), file),
        Err(Rejected::NoSuchEntry { entry: file })
    );
    assert_eq!(denial(permissions::file_for(&users.view(&alice), file, DataUse::Read)), None);
    let restore = |target| Command::Undelete { entry, target: path(target) };
    for command in [restore("/bob/d"), Command::Expedite { entry }] {
        assert_eq!(users.run(&bob, command), Err(Rejected::NotInTrash { entry }));
    }
    assert_eq!(denial(users.run(&alice, restore("/bob/d"))), Some(Denial::ChangeNames {}));
    assert_eq!(denial(users.run(&alice, restore("/alice/d"))), None);
}

/// Bob owns `/team/d`, but has left the group of `/team`. Returns the ids of `/team`, `/team/d` and a file in that.
fn team_without_bob(users: &mut Users) -> [EntryId; 3] {
    users.add("/bob/", BOB, 0o755);
    [
        users.add("/team/", ALICE, 0o770),
        users.add("/team/d/", BOB, 0o777),
        users.add("/team/d/f", ALICE, 0o644),
    ]
}
fn delete_tree(text: &str) -> Command {
    Command::Delete { path: path(text), recursive: true }
}

#[test]
fn trash_opens_no_closed_directory() {
    let (mut users, bob) = (Users::new(), user(BOB, &[]));
    let [team, entry, file] = team_without_bob(&mut users);
    users.admin(delete_tree("/team/d")).unwrap();
    // The closed directory is moved, deleted and collected.
    for command in [
        Command::CollectTrash { limit: 9 },
        rename("/team", "/old", Changes::default()),
        delete_tree("/old"),
        Command::Expedite { entry: team },
        Command::CollectTrash { limit: 9 },
    ] {
        users.admin(command.clone()).unwrap();
        assert_eq!(trash_of(&users.view(&bob)), [""; 0], "{command}");
        assert_eq!(
            path_permissions::entry_by_id(&users.view(&bob), file),
            Err(Rejected::NoSuchEntry { entry: file })
        );
        for refused in [Command::Undelete { entry, target: path("/bob/d") }, Command::Expedite { entry }] {
            assert_eq!(users.run(&bob, refused), Err(Rejected::NotInTrash { entry }));
        }
        assert_eq!(trash_of(&users.view(&user(BOB, &[ALICE]))), ["/team/d"], "a member, after {command}");
    }
    assert_eq!(read::entry(&users.world.memory, team), Err(Rejected::NoSuchEntry { entry: team }));
}

#[test]
fn trash_follows_the_present_modes_above_it() {
    for level in [USER_TRASH_LEVEL - 1, USER_TRASH_LEVEL] {
        let (mut users, bob) = (Users::at_cluster_version(level), user(BOB, &[]));
        team_without_bob(&mut users);
        users.admin(delete_tree("/team/d")).unwrap();
        // Older masters apply the same log, so the rule waits for the cluster version.
        assert_eq!(trash_of(&users.view(&bob)).is_empty(), level == USER_TRASH_LEVEL);
        users.admin(Command::RaiseLevel { level: USER_TRASH_LEVEL }).unwrap();
        assert_eq!(trash_of(&users.view(&bob)), [""; 0]);
        users.admin(change(at("/team"), with_mode(0o771))).unwrap();
        assert_eq!(trash_of(&users.view(&bob)), ["/team/d"]);
    }
}

#[test]
fn real_paths_have_no_links_and_outlast_a_deletion() {
    let mut users = Users::new();
    let [_, directory, file] = team_without_bob(&mut users);
    let link = EntryKind::Symlink { target: "../team/d".to_owned() };
    users.admin(make("/bob/link", link, Changes::default())).unwrap();
    let real = |users: &Users, address| path_walk::real_path(&users.world.memory, &address).unwrap();
    for (address, expected) in [
        (at("/"), "/"),
        (at("/bob/link"), "/bob/link"),
        (at("/bob/link").following_links(), "/team/d"),
        (at("/bob/link/f"), "/team/d/f"),
        (at("/bob/link/no/such"), "/team/d/no/such"),
        (Address { base: users.entry("/bob").id, ..at("/link/f/g") }, "/team/d/f/g"),
    ] {
        assert_eq!(real(&users, address), expected);
    }
    users.admin(delete_tree("/team/d")).unwrap();
    assert_eq!([real(&users, by_id(directory)), real(&users, by_id(file))], ["/team/d", "/team/d/f"]);
}

#[test]
fn held_file_stays_usable_for_its_holder_alone() {
    let (mut users, _, bob) = homes();
    let file = users.add("/bob/f", ALICE, 0o666);
    let client = users.session(&bob);
    users.run(&bob, Command::Hold { file, client }).unwrap();
    users.run(&bob, remove(at("/bob/f"), KindFilter::Any {})).unwrap();
    assert_eq!(users.run(&user(2003, &[]), add_chunk(file)), Err(Rejected::NoSuchEntry { entry: file }));
    assert_eq!(denial(users.run(&bob, add_chunk(file))), None);
}

#[test]
fn new_files_drop_owners_that_the_user_cannot_give() {
    let (mut users, alice, _) = homes();
    let of_root = Changes { owner: Some(0), group: Some(0), ..with_mode(0o6755) };
    users.run(&alice, make("/alice/made", EntryKind::File {}, of_root.clone())).unwrap();
    users.run(&alice, Command::Create { path: path("/alice/temporary"), replication: 0 }).unwrap();
    users.run(&alice, rename("/alice/temporary", "/alice/moved", of_root.clone())).unwrap();
    assert_eq!([users.shown("/alice/made"), users.shown("/alice/moved")], ["2001:2001 755"; 2]);
    users.add("/alice/of-bob", BOB, 0o600);
    let moved = users.run(&alice, rename("/alice/of-bob", "/alice/f", with_mode(0o666)));
    assert_eq!(denial(moved), Some(Denial::Owner {}));
}

#[test]
fn move_onto_itself_needs_the_rights_of_a_move() {
    let (mut users, alice, bob) = homes();
    users.add("/alice/f", ALICE, 0o666);
    let onto_itself = || rename("/alice/f", "/alice/f", Changes::default());
    assert_eq!(denial(users.run(&bob, onto_itself())), Some(Denial::ChangeNames {}));
    assert_eq!(denial(users.run(&alice, onto_itself())), None);
}

#[test]
fn links_of_others_in_sticky_directories_are_not_followed() {
    let (mut users, alice, bob) = homes();
    users.add("/alice/f", ALICE, 0o644);
    let link = EntryKind::Symlink { target: "/alice".to_owned() };
    users.run(&bob, make("/tmp/link", link, Changes::default())).unwrap();
    assert_eq!(
        denial(path_walk::look_up(&users.view(&alice), &at("/tmp/link/f"))),
        Some(Denial::ForeignLink {})
    );
    assert_eq!(denial(path_walk::look_up(&users.view(&bob), &at("/tmp/link/f"))), None);
}

#[test]
fn quotas_devices_and_settings_are_for_administrators() {
    let (mut users, alice, _) = homes();
    for command in [
        change(at("/alice"), Changes { bytes_max: Some(0), ..Changes::default() }),
        make("/alice/d", EntryKind::Directory {}, Changes { entries_max: Some(1), ..Changes::default() }),
        make("/alice/disk", EntryKind::BlockDevice { number: 1 }, Changes::default()),
        set_extended(at("/alice"), "trusted.a"),
        set_extended(at("/alice"), "security.capability"),
        Command::SetMinReplicas { replicas: 1 },
    ] {
        assert_eq!(denial(users.run(&alice, command.clone())), Some(Denial::Reserved {}), "{command}");
    }
    let own = Changes { replication: Some(2), trash_ms: Some(5), ..Changes::default() };
    assert_eq!(denial(users.run(&alice, change(at("/tmp"), own.clone()))), Some(Denial::Owner {}));
    assert_eq!(denial(users.run(&alice, change(at("/alice"), own))), None);
}

#[test]
fn names_of_extended_attributes_need_the_right_to_read() {
    let (mut users, alice, bob) = homes();
    let file = by_id(users.add("/alice/f", ALICE, 0o600));
    users.admin(set_extended(file.clone(), "trusted.a")).unwrap();
    users.run(&alice, set_extended(file.clone(), "trusted.gfs.s3.tags")).unwrap();
    let listed = extended_attributes::read_visible(&users.view(&alice), &file, "");
    assert_eq!(listed, Ok(vec![("trusted.gfs.s3.tags".to_owned(), vec![1])]));
    assert_eq!(
        denial(extended_attributes::read_visible(&users.view(&bob), &file, "")),
        Some(Denial::Read {})
    );
}

#[test]
fn secrets_of_keys_are_hidden_wherever_they_are() {
    for actor in [user(0, &[]), host(ActorKind::HostWithRoot {})] {
        let mut users = Users::new();
        let reserved = Some(Denial::Reserved {});
        assert_eq!(
            denial(users.run(&actor, Command::Mkdir { path: path("/.gfs/keys"), parents: true })),
            reserved
        );
        let directory = users.add("/.gfs/", 0, 0o777);
        let key = users.add("/.gfs/key", 0, 0o666);
        users.add("/z/", 0, 0o777);
        users.admin(set_extended(by_id(key), "trusted.gfs.key")).unwrap();
        users
            .admin(make("/z/link", EntryKind::Symlink { target: "../.gfs".into() }, Changes::default()))
            .unwrap();
        for command in [
            rename("/.gfs", "/open", Changes::default()),
            rename("/z", "/.gfs", Changes::default()),
            snapshot("/.gfs", "/open"),
            snapshot("/z/link", "/open"),
            Command::Link { at: at("/.gfs/key"), target: at("/open") },
            Command::Link { at: by_id(key), target: at("/open") },
            remove(by_id(directory), KindFilter::Any {}),
        ] {
            assert!(denial(users.run(&actor, command.clone())).is_some(), "{command}");
        }
        let first = read::list_entries(&users.view(&actor), &at("/"), NameFilter::default(), 1).unwrap();
        assert_eq!((first.items[0].name(), first.more), ("z", false));
        assert_eq!(found(&users.view(&actor), None, None), ["/", "/z", "/z/link"]);
        assert_eq!(found(&users.view(&actor), None, Some("/.gfs/a")), ["/z", "/z/link"]);
        users.admin(snapshot("/.gfs", "/z/copy")).unwrap();
        users.admin(Command::Delete { path: path("/.gfs"), recursive: true }).unwrap();
        let view = users.view(&actor);
        assert_eq!((trash_of(&view), path_permissions::entry_by_id(&view, key).is_ok()), (vec![], false));
        for name in ["", "trusted.gfs.key"] {
            assert_eq!(extended_attributes::read_visible(&view, &at("/z/copy/key"), name), Ok(vec![]));
        }
        assert_eq!(denial(users.run(&actor, set_extended(at("/z/copy/key"), "trusted.gfs.key"))), reserved);
    }
}

#[test]
fn host_may_do_what_any_of_its_users_may() {
    let (mut users, _, _) = homes();
    let (squashed, with_root) = (host(ActorKind::Host {}), host(ActorKind::HostWithRoot {}));
    let private = users.add("/alice/f", ALICE, 0o600);
    let of_system = users.add("/alice/shadow", 999, 0o660);
    let of_staff = users.add("/alice/staff", 100, 0o660);
    let writes = [private, of_system, of_staff].map(|file| denial(users.run(&squashed, add_chunk(file))));
    assert_eq!(writes, [None, Some(Denial::Write {}), None]);
    let chown = |owner| change(by_id(private), Changes { owner: Some(owner), ..Changes::default() });
    assert_eq!(denial(users.run(&squashed, chown(BOB))), None);
    assert_eq!(denial(users.run(&squashed, chown(0))), Some(Denial::GiveAway {}));
    let of_root = |text| {
        make(text, EntryKind::File {}, Changes { owner: Some(0), group: Some(0), ..with_mode(0o4755) })
    };
    users.run(&squashed, of_root("/tmp/squashed")).unwrap();
    users.run(&with_root, of_root("/root")).unwrap();
    assert_eq!([users.shown("/tmp/squashed"), users.shown("/root")], ["65534:65534 755", "0:0 4755"]);
    assert_eq!(denial(users.run(&with_root, add_chunk(of_system))), None);
}

#[test]
fn reserved_ids_belong_to_their_session() {
    let (mut users, alice, bob) = homes();
    let (directory, client) = (users.entry("/alice").id, users.session(&alice));
    let claimed = users.run(&alice, Command::Claim { directory, client, ids: 10 });
    let Ok(Applied::Claimed { first, .. }) = claimed else { panic!("{claimed:?}") };
    assert_eq!(users.run(&bob, add_file("/bob/f", first)), Err(Rejected::Changed { entry: first }));
    assert_eq!(denial(users.run(&alice, add_file("/alice/f", first))), None);
    // Only a user who may add names makes the leader recall the delegation.
    let create = make("/alice/g", EntryKind::File {}, Changes::default());
    assert_eq!(denial(users.run(&bob, create)), Some(Denial::ChangeNames {}));
    let chmod = users.run(&host(ActorKind::Host {}), change(at("/alice"), with_mode(0o555)));
    assert_eq!(chmod, Err(Rejected::Claimed { directory, client }));
}

#[test]
fn nonce_opens_no_session_of_another_token() {
    let (mut users, alice, bob) = homes();
    let open = |actor: &Actor| Command::OpenUserSession { nonce: [9; 16], actor: actor.clone() };
    let opened = users.admin(open(&alice));
    assert_eq!(users.admin(open(&alice)), opened);
    assert_eq!(denial(users.admin(open(&bob))), Some(Denial::Owner {}));
    let mut older = crate::tests::World::with_attributes();
    let proposal = crate::Proposal::internal(UnixMs::default(), open(&alice));
    assert_eq!(older.apply(&proposal).reply, Err(Rejected::TooEarly {}));
}

#[test]
fn owners_of_sessions_keep_their_golden_bytes() {
    let reserved_ids = vec![(EntryId::from_raw(3), EntryId::from_raw(4))];
    let owner = Ownership { actor: Some(Actor { gid: 6, ..user(5, &[7]) }), reserved_ids };
    assert_eq!(encode(&owner), [1, 1, 5, 1, 5, 6, 1, 7, 2, 1, 3, 4]);
    assert_eq!(crate::schema::format::system::DIRECTORY_EPOCH, [0x35]);
}

/// A view of a user that counts its reads, and remembers searches as a master does.
struct Cached<'a> {
    counting: Counting<'a>,
    actor: &'a Actor,
    searched: &'a RefCell<BTreeSet<(u64, EntryId, u64)>>,
}

impl View for Cached<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Option<Vec<u8>> {
        self.counting.get(table, key)
    }
    fn scan(&self, table: Table, from: &[u8], until: &[u8], limit: usize) -> Vec<Row> {
        self.counting.scan(table, from, until, limit)
    }
    fn actor(&self) -> Option<&Actor> {
        Some(self.actor)
    }
    fn search_cache(&self) -> Option<&dyn SearchCache> {
        Some(self)
    }
}

impl SearchCache for Cached<'_> {
    fn contains(&self, token: u64, directory: EntryId, epoch: u64) -> bool {
        self.searched.borrow().contains(&(token, directory, epoch))
    }
    fn insert(&self, token: u64, directory: EntryId, epoch: u64) {
        self.searched.borrow_mut().insert((token, directory, epoch));
    }
}

#[test]
fn lookups_read_one_row_more_until_a_directory_changes() {
    for closing in [
        change(at("/alice"), with_mode(0o700)),
        change(at("/alice/d"), Changes { group: Some(BOB), ..Changes::default() }),
        rename("/alice/d", "/private/d", Changes::default()),
        Command::Delete { path: path("/alice"), recursive: true },
    ] {
        let (mut users, _, bob) = homes();
        users.add("/private/", 0, 0o700);
        users.add("/alice/d/", ALICE, 0o705);
        let file = by_id(users.add("/alice/d/f", ALICE, 0o644));
        let searched = RefCell::default();
        let rows_read = |users: &Users, address: &Address| {
            let counting = Counting { base: &users.world.memory, rows: Cell::new(0) };
            let view = Cached { counting, actor: &bob, searched: &searched };
            path_walk::look_up(&view, address).ok().map(|_| view.counting.rows.get())
        };
        // An administrator reads 7 rows by path, and 1 by id.
        assert_eq!([&at("/alice/d/f"), &file, &file].map(|at| rows_read(&users, at)), [7, 5, 2].map(Some));
        users.admin(closing.clone()).unwrap();
        assert_eq!(rows_read(&users, &file), None, "{closing}");
    }
}

#[test]
fn names_are_looked_up_only_with_the_right_to_search() {
    let (mut users, _, bob) = homes();
    users.add("/alice/private/", ALICE, 0o766);
    users.add("/alice/private/f", ALICE, 0o666);
    assert_eq!(
        denial(path_walk::look_up(&users.view(&bob), &at("/alice/private/f"))),
        Some(Denial::Search {})
    );
}

#[test]
fn holding_needs_a_right_and_opens_no_closed_directory() {
    let (mut users, _, bob) = homes();
    let client = users.session(&bob);
    for (mode, expected) in [(0o600, Some(Denial::Read {})), (0o602, None), (0o604, None)] {
        let file = users.add(&format!("/alice/{mode:o}"), ALICE, mode);
        assert_eq!(denial(users.run(&bob, Command::Hold { file, client })), expected, "{mode:o}");
    }
    let held = users.entry("/alice/604").id;
    users.admin(change(at("/alice"), with_mode(0o700))).unwrap();
    assert_eq!(
        denial(permissions::check_file(&users.view(&bob), held, DataUse::Read)),
        Some(Denial::Search {})
    );
}

#[test]
fn writer_gets_a_file_under_its_stored_name() {
    let (mut users, _, bob) = homes();
    let directory = users.add("/alice/private/", ALICE, 0o700);
    let file = users.add("/alice/private/first", ALICE, 0o666);
    users.admin(Command::Link { at: by_id(file), target: at("/alice/second") }).unwrap();
    let view = users.view(&bob);
    assert_eq!(permissions::file_for(&view, file, DataUse::Write).unwrap().name(), "first");
    assert_eq!(
        permissions::file_for(&view, directory, DataUse::Write),
        Err(Rejected::NotAFile { entry: directory })
    );
}

#[test]
fn sticky_directory_protects_the_entries_of_others() {
    let (mut users, alice, bob) = homes();
    users.add("/alice/sticky/", ALICE, 0o1777);
    users.add("/alice/open/", ALICE, 0o777);
    let third = user(2003, &[]);
    for (actor, name, expected) in [
        (&third, "/alice/sticky/a", Some(Denial::Sticky {})),
        (&alice, "/alice/sticky/b", None),
        (&bob, "/alice/sticky/c", None),
        (&third, "/alice/open/d", None),
    ] {
        users.add(name, BOB, 0o666);
        assert_eq!(denial(users.run(actor, remove(at(name), KindFilter::Any {}))), expected, "{name}");
    }
    users.add("/alice/file", ALICE, 0o1666);
    for (name, expected) in
        [("/alice/sticky", Some(Denial::Owner {})), ("/alice/open", None), ("/alice/file", None)]
    {
        assert_eq!(denial(users.run(&bob, set_extended(at(name), "user.a"))), expected, "{name}");
    }
}

#[test]
fn directory_gets_a_new_parent_only_from_a_writer() {
    let (mut users, _, bob) = homes();
    for (name, mode, expected) in
        [("a/", 0o755, Some(Denial::Write {})), ("b/", 0o777, None), ("c", 0o600, None)]
    {
        users.add(&format!("/bob/{name}"), ALICE, mode);
        let moved =
            rename(&format!("/bob/{}", &name[..1]), &format!("/tmp/{}", &name[..1]), Changes::default());
        assert_eq!(denial(users.run(&bob, moved)), expected, "{name}");
    }
}

#[test]
fn others_link_only_plain_files_that_they_read_and_write() {
    let (mut users, alice, bob) = homes();
    for mode in [0o600, 0o604, 0o602, 0o4666, 0o2676, 0o2666, 0o666] {
        let file = users.add(&format!("/alice/{mode:o}"), ALICE, mode);
        let link = |name| Command::Link { at: by_id(file), target: at(&format!("/tmp/{name}{mode:o}")) };
        let expected = (mode != 0o666 && mode != 0o2666).then_some(Denial::HardLink {});
        assert_eq!(denial(users.run(&bob, link("b"))), expected, "{mode:o}");
        assert_eq!(denial(users.run(&alice, link("a"))), None);
    }
}

#[test]
fn only_members_make_programs_that_act_as_a_group() {
    let (mut users, alice, bob) = homes();
    users.add("/alice/team/", ALICE, 0o2777);
    for (actor, name, kind, mode, expected) in [
        (&alice, "/alice/team/a", EntryKind::File {}, 0o2750, "2001:2001 2750"),
        (&bob, "/alice/team/b", EntryKind::File {}, 0o2750, "2002:2001 750"),
        (&bob, "/alice/team/c", EntryKind::File {}, 0o2640, "2002:2001 2640"),
        (&bob, "/alice/team/d", EntryKind::Directory {}, 0o2750, "2002:2001 2750"),
        (&bob, "/alice/team/e", EntryKind::Directory {}, 0o750, "2002:2001 2750"),
        (&bob, "/bob/d", EntryKind::Directory {}, 0o750, "2002:2002 750"),
    ] {
        users.run(actor, make(name, kind, with_mode(mode))).unwrap();
        assert_eq!(users.shown(name), expected, "{name}");
    }
    for mode in [0o2710, 0o710] {
        users.run(&bob, change(at("/alice/team/b"), with_mode(mode))).unwrap();
        assert_eq!(users.shown("/alice/team/b"), "2002:2001 710");
    }
}

#[test]
fn new_group_takes_the_set_id_bits_from_a_file() {
    let (mut users, _, _) = homes();
    let alice = user(ALICE, &[100]);
    let chgrp = Changes { group: Some(100), ..Changes::default() };
    let touch = Changes { modified_now: true, ..Changes::default() };
    for (name, changes, expected) in [
        ("/alice/f", &chgrp, "2001:100 755"),
        ("/alice/d/", &chgrp, "2001:100 6755"),
        ("/alice/g", &touch, "2001:2001 6755"),
    ] {
        let entry = users.add(name, ALICE, 0o6755);
        users.run(&alice, change(by_id(entry), changes.clone())).unwrap();
        assert_eq!(users.shown(name.trim_end_matches('/')), expected);
    }
    let to_group = |group| change(at("/alice/f"), Changes { group: Some(group), ..Changes::default() });
    assert_eq!(denial(users.run(&alice, to_group(BOB))), Some(Denial::GiveAway {}));
    assert_eq!(denial(users.run(&user(ALICE, &[]), to_group(100))), None);
}

#[test]
fn writer_changes_only_times_and_attributes_of_others() {
    let (mut users, _, bob) = homes();
    let extended = vec![("user.a".to_owned(), vec![1])];
    let touch = Changes { modified_now: true, accessed_now: true, extended, ..Changes::default() };
    for (name, mode, changes, expected) in [
        ("/alice/a", 0o666, touch, None),
        ("/alice/b", 0o666, with_mode(0o666), Some(Denial::Owner {})),
        ("/alice/c/", 0o2777, with_mode(0o777), Some(Denial::Owner {})),
    ] {
        let entry = users.add(name, ALICE, mode);
        assert_eq!(denial(users.run(&bob, change(by_id(entry), changes))), expected, "{name}");
    }
}

#[test]
fn move_sets_no_reserved_attribute() {
    let (mut users, alice, _) = homes();
    users.add("/alice/f", ALICE, 0o600);
    let key = Changes { extended: vec![("trusted.gfs.key".to_owned(), vec![1])], ..Changes::default() };
    assert_eq!(denial(users.run(&alice, rename("/alice/f", "/alice/g", key))), Some(Denial::Reserved {}));
}

#[test]
fn root_keeps_set_id_bits_and_sets_its_own_attributes() {
    let (mut users, _, _) = homes();
    let root = host(ActorKind::HostWithRoot {});
    users.add("/alice/f", ALICE, 0o6755);
    users.run(&root, snapshot("/alice/f", "/alice/g")).unwrap();
    users.run(&root, set_extended(at("/alice/g"), "trusted.a")).unwrap();
    assert_eq!(users.shown("/alice/g"), "2001:2001 6755");
}
