//! Tokens that are confined to a directory.

use std::cell::Cell;
use std::sync::Arc;

use gfs_proto::access::{Confinement, Fingerprint, User, UserKind};
use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use gfs_proto::versions::{VersionId, Versioning};

use crate::lookup::file_version_list::{self, Selection};
use crate::lookup::{events, path_permissions, path_walk, read};
use crate::schema::access::AccessChange;
use crate::schema::actor::{Actor, ActorKind};
use crate::schema::codec::{decode, encode};
use crate::schema::command::CONFINEMENT_LEVEL;
use crate::schema::file_versions::VersionRemoval;
use crate::schema::reply::Denial;
use crate::tests::Counting;
use crate::tests::script::path;
use crate::tests::user_sessions::{
    Users, at, by_id, change, denial, make, remove, rename, set_extended, user, with_mode,
};
use crate::{Address, Changes, Command, EntryKind, KindFilter, Overlay, Rejected};

const OUTSIDE: Option<Denial> = Some(Denial::Outside {});

fn confined(actor: Actor, path: &str, directory: EntryId) -> Actor {
    Actor { confinement: Some(Arc::new(Confinement { path: path.to_owned(), directory })), ..actor }
}

/// A host with root that is confined to `/k/a`. Beside that lies `/k/b`. Each has a file `f`.
fn neighbours() -> (Users, Actor) {
    let mut users = Users::new();
    users.add("/k/", 0, 0o700);
    let top = users.add("/k/a/", 7, 0o755);
    users.add("/k/b/", 7, 0o777);
    users.add("/k/a/f", 7, 0o666);
    users.add("/k/b/f", 7, 0o666);
    (users, confined(Actor { kind: ActorKind::HostWithRoot {}, ..user(1, &[]) }, "/k/a", top))
}
fn file(text: &str) -> Command {
    make(text, EntryKind::File {}, Changes::default())
}
fn delete(text: &str) -> Command {
    Command::Delete { path: path(text), recursive: true }
}
fn mv(source: &str, target: &str) -> Command {
    rename(source, target, Changes::default())
}
fn look(users: &Users, actor: &Actor, address: Address) -> Option<Denial> {
    denial(path_walk::look_up(&users.view(actor), &address.following_links()))
}
fn trash_of(users: &Users, actor: &Actor) -> Vec<String> {
    let page = read::restorable_entries(&users.view(actor), UnixMs::default(), &FilePath::root(), None, 100);
    page.unwrap().items.into_iter().map(|(trashed, _)| trashed.path).collect()
}

#[test]
fn paths_and_ids_reach_only_the_own_directory() {
    let (users, host) = neighbours();
    let plain = Actor { kind: ActorKind::User {}, uid: 7, ..host.clone() };
    for actor in [&host, &plain] {
        for (text, verdict) in [
            ("/k/a", None),
            ("/k/a/f", None),
            ("/", OUTSIDE),
            ("/k", OUTSIDE),
            ("/k/b", OUTSIDE),
            ("/k/b/f", OUTSIDE),
        ] {
            assert_eq!(look(&users, actor, at(text)), verdict, "{text}");
            let found = path_permissions::entry_by_id(&users.view(actor), users.entry(text).id);
            assert_eq!(denial(found), verdict, "the id of {text}");
        }
        for missing in ["/x", "/k/x", "/k/b/x", "/.gfs"] {
            assert_eq!(look(&users, actor, at(missing)), OUTSIDE, "{missing}");
        }
    }
}

#[test]
fn modes_in_the_own_directory_still_count() {
    let (mut users, host) = neighbours();
    users.add("/k/a/private/", 8, 0o700);
    let file = users.add("/k/a/private/f", 8, 0o666);
    let plain = Actor { kind: ActorKind::User {}, uid: 7, ..host };
    for address in [at("/k/a/private/f"), by_id(file)] {
        assert_eq!(look(&users, &plain, address), Some(Denial::Search {}));
    }
}

#[test]
fn symbolic_links_do_not_lead_out() {
    let (mut users, host) = neighbours();
    let top = users.add("/k/a/d/", 7, 0o755);
    let targets = [
        ("../f", None),
        ("/k/a/f", None),
        ("../..", OUTSIDE),
        ("../../b/f", OUTSIDE),
        ("/k/b/f", OUTSIDE),
        ("/k", OUTSIDE),
        ("/", OUTSIDE),
        ("/k/a/../b", OUTSIDE),
    ];
    for (number, (target, verdict)) in targets.into_iter().enumerate() {
        let link = format!("/k/a/d/{number}");
        users
            .run(&host, make(&link, EntryKind::Symlink { target: target.to_owned() }, Changes::default()))
            .unwrap();
        for address in [at(&link), Address { base: top, ..at(&format!("/{number}")) }] {
            assert_eq!(look(&users, &host, address), verdict, "{target}");
        }
        if verdict == OUTSIDE {
            let parents = Command::Mkdir { path: path(&format!("{link}/x/y")), parents: true };
            for command in [file(&format!("{link}/x")), parents] {
                assert_eq!(denial(users.run(&host, command)), OUTSIDE, "{target}");
            }
        }
    }
}

#[test]
fn no_name_crosses_the_border_of_the_directory() {
    let (mut users, host) = neighbours();
    let [top, other] = ["/k/a", "/k/b/f"].map(|text| users.entry(text).id);
    let snapshot = |source, target| Command::Snapshot { source: path(source), target: path(target) };
    for command in [
        file("/k/new"),
        mv("/k/a/f", "/k/b/g"),
        mv("/k/b/f", "/k/a/g"),
        mv("/k/a", "/k/c"),
        delete("/k/a"),
        remove(by_id(top), KindFilter::Any {}),
        remove(by_id(other), KindFilter::Any {}),
        Command::Link { at: by_id(other), target: at("/k/a/g") },
        Command::Link { at: at("/k/a/f"), target: at("/k/b/g") },
        Command::Mkdir { path: path("/k/c/d"), parents: true },
        snapshot("/k/b", "/k/a/g"),
        snapshot("/k/a/f", "/k/g"),
    ] {
        assert_eq!(denial(users.run(&host, command.clone())), OUTSIDE, "{command}");
    }
    let mkdir = |text, parents| Command::Mkdir { path: path(text), parents };
    assert!(matches!(users.run(&host, mkdir("/k/a", false)), Err(Rejected::AlreadyExists { .. })));
    for command in
        [mkdir("/k/a/d/e", true), mv("/k/a/f", "/k/a/d/f"), snapshot("/k/a/d", "/k/a/c"), delete("/k/a/d")]
    {
        users.run(&host, command).unwrap();
    }
}

#[test]
fn limits_of_the_own_directory_stay() {
    let (mut users, host) = neighbours();
    for command in [
        change(at("/k/a"), Changes { bytes_max: Some(0), ..Changes::default() }),
        change(at("/k/a"), Changes { entries_max: Some(0), ..Changes::default() }),
        change(at("/k/a"), Changes { trash_ms: Some(1), ..Changes::default() }),
        set_extended(at("/k/a"), "trusted.claim"),
    ] {
        assert_eq!(denial(users.run(&host, command.clone())), Some(Denial::Reserved {}), "{command}");
    }
    users.run(&host, change(at("/k/a"), Changes { group: Some(9), ..with_mode(0o2770) })).unwrap();
    assert_eq!(users.shown("/k/a"), "7:9 2770");
}

#[test]
fn file_with_a_name_outside_shows_only_the_one_inside() {
    let (mut users, host) = neighbours();
    users.admin(Command::Link { at: at("/k/b/f"), target: at("/k/a/g") }).unwrap();
    let id = users.entry("/k/b/f").id;
    assert_eq!(path_permissions::entry_by_id(&users.view(&host), id).unwrap().name(), "g");
    assert_eq!(denial(users.run(&host, remove(by_id(id), KindFilter::Any {}))), OUTSIDE);
    users.run(&host, delete("/k/a/g")).unwrap();
    assert_eq!(look(&users, &host, by_id(id)), OUTSIDE);
}

#[test]
fn trash_has_only_what_was_deleted_inside() {
    let (mut users, host) = neighbours();
    let [own, other] = ["/k/a/f", "/k/b/f"].map(|text| users.entry(text).id);
    users.admin(delete("/k/a/f")).unwrap();
    users.admin(delete("/k/b/f")).unwrap();
    assert_eq!(trash_of(&users, &host), ["/k/a/f"]);
    assert_eq!([own, other].map(|id| look(&users, &host, by_id(id))), [None, OUTSIDE]);
    let restore = |entry, target| Command::Undelete { entry, target: path(target) };
    for command in [restore(other, "/k/a/g"), Command::Expedite { entry: other }] {
        assert_eq!(users.run(&host, command), Err(Rejected::NotInTrash { entry: other }));
    }
    assert_eq!(denial(users.run(&host, restore(own, "/k/b/g"))), OUTSIDE);
    users.run(&host, restore(own, "/k/a/g")).unwrap();
}

#[test]
fn token_reaches_nothing_while_its_directory_is_elsewhere() {
    let (mut users, host) = neighbours();
    let [top, own] = ["/k/a", "/k/a/f"].map(|text| users.entry(text).id);
    let (held, client) = (users.add("/k/a/held", 7, 0o666), users.session(&host));
    users.run(&host, Command::Hold { file: held, client }).unwrap();
    users.run(&host, delete("/k/a/held")).unwrap();
    let verdicts =
        |users: &Users| [at("/k/a"), by_id(top), by_id(own), by_id(held)].map(|at| look(users, &host, at));
    assert_eq!(verdicts(&users), [None; 4]);
    users.admin(mv("/k/a", "/k/moved")).unwrap();
    assert_eq!((verdicts(&users), look(&users, &host, at("/k/moved"))), ([OUTSIDE; 4], OUTSIDE));
    users.admin(make("/k/a", EntryKind::Symlink { target: "moved".to_owned() }, Changes::default())).unwrap();
    assert_eq!(verdicts(&users), [OUTSIDE; 4]);
    users.admin(delete("/k/a")).unwrap();
    users.admin(mv("/k/moved", "/k/a")).unwrap();
    assert_eq!(verdicts(&users), [None; 4]);
    users.admin(delete("/k/a")).unwrap();
    users.admin(mv("/k/b", "/k/a")).unwrap();
    assert_eq!((verdicts(&users), trash_of(&users, &host)), ([OUTSIDE; 4], vec![]));
}

#[test]
fn versions_that_are_kept_above_show_only_the_own_directory() {
    let (mut users, host) = neighbours();
    users.admin(Command::Fill { limit: 100 }).unwrap();
    users.admin(Command::SetVersions { at: at("/k"), versioning: Some(Versioning::On), lock: None }).unwrap();
    let [own, other] = ["/k/a/f", "/k/b/f"].map(|text| users.entry(text).id);
    users.run(&host, delete("/k/a/f")).unwrap();
    users.admin(delete("/k/b/f")).unwrap();
    assert_eq!([own, other].map(|id| look(&users, &host, by_id(id))), [None, OUTSIDE]);
    let list = |text| file_version_list::list(&users.view(&host), &at(text), &Selection::default());
    assert_eq!(list("/k/a").unwrap().file_versions.len(), 2, "the file and its marker");
    assert_eq!([denial(list("/k")), denial(list("/k/b"))], [OUTSIDE; 2]);
    assert_eq!(denial(users.run(&host, Command::MarkDeleted { at: at("/k/a") })), OUTSIDE);
    let removal = Command::RemoveVersion {
        at: at("/k/a/f"),
        version: VersionId::Null,
        options: VersionRemoval::default(),
    };
    assert_eq!(denial(users.run(&host, removal)), Some(Denial::Versions {}));
    users.run(&host, Command::RestoreVersion { at: at("/k/a/f"), version: None }).unwrap();
    assert_eq!(users.entry("/k/a/f").id, own);
}

#[test]
fn events_of_the_own_directory_ignore_the_modes_above() {
    let (mut users, host) = neighbours();
    let directory = users.entry("/k/a").id;
    users
        .admin(Command::OpenQueue { directory, webhook: String::new(), opened_by: 0, bytes_max: 1 << 20 })
        .unwrap();
    users.admin(mv("/k/b/f", "/k/a/g")).unwrap();
    let plain = Actor { kind: ActorKind::User {}, uid: 7, ..host };
    let view = users.view(&plain);
    let queue = events::queue(&view, directory, "").unwrap().unwrap();
    let seen = events::page(&view, &queue, queue.first).unwrap().events;
    assert!(
        matches!(&seen[..], [(_, event)] if event.name.path.ends_with('g') && event.more.moved_from.is_none())
    );
}

#[test]
fn confinement_costs_a_path_no_row_and_other_users_nothing() {
    let (users, host) = neighbours();
    let rows = |actor: Option<&Actor>, address: &Address| {
        let counting = Counting { base: &users.world.memory, rows: Cell::new(0) };
        path_walk::look_up(&Overlay::new(&counting).acting_for(actor), address).unwrap();
        counting.rows.get()
    };
    let free = Actor { confinement: None, ..host.clone() };
    assert_eq!([None, Some(&free), Some(&host)].map(|actor| rows(actor, &at("/k/a/f"))), [7; 3]);
    let id = by_id(users.entry("/k/a/f").id);
    assert_eq!([None, Some(&free), Some(&host)].map(|actor| rows(actor, &id)), [1, 4, 4]);
}

#[test]
fn newer_limits_keep_their_golden_bytes_and_need_their_version() {
    let actor = confined(user(5, &[]), "/a", EntryId::from_raw(9));
    assert_eq!(encode(&actor), [1, 5, 0x80, 2, b'/', b'a', 9, 1, 5, 5, 0]);
    assert_eq!(decode(&encode(&actor)), Ok(actor.clone()));
    let (name, confinement) = ("u".to_owned(), actor.confinement.clone());
    let host = User {
        id: 3,
        name,
        kind: UserKind::Host,
        uid: 0,
        gid: 0,
        groups: vec![],
        root: true,
        confinement,
        expires: None,
        is_disabled: false,
    };
    assert_eq!(encode(&host), [1, 3, 1, b'u', 0x80, 2, b'/', b'a', 9, 3, 0, 0, 0, 1]);
    assert_eq!(decode(&encode(&host)), Ok(host.clone()));
    let backup = User { kind: UserKind::Backup, root: false, confinement: None, ..host.clone() };
    assert_eq!(encode(&backup), [1, 3, 1, b'u', 6, 0, 0, 0, 0]);
    let put = |user| Command::ChangeAccess {
        change: AccessChange::PutUser { user, token: Fingerprint([1; 32]), replace: false },
    };
    for command in [put(host), put(backup), Command::OpenUserSession { nonce: [1; 16], actor }] {
        assert_eq!(
            Users::at_cluster_version(CONFINEMENT_LEVEL - 1).admin(command),
            Err(Rejected::TooEarly {})
        );
    }
}
