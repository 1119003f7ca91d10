//! What happens at the border of a volume, from its beginning to its end.

use gfs_proto::id::{EntryId, RequestId};
use gfs_proto::pattern::PathPattern;

use super::*;
use crate::lookup::find::Search;
use crate::lookup::{path_walk, read, volumes};
use crate::schema::reply::Denial;
use crate::schema::volumes::VolumeRefusal;
use crate::{Condition, KindFilter};

/// Where a refusal says that the address goes on.
#[track_caller]
fn leads_to<T: std::fmt::Debug>(answer: Result<T, Rejected>) -> String {
    let Err(Rejected::Elsewhere { path: Some(path), .. }) = answer else { panic!("{answer:?}") };
    path.to_string()
}

#[track_caller]
fn refusal(answer: Result<Applied, Rejected>) -> VolumeRefusal {
    let Err(Rejected::Volume { why }) = answer else { panic!("{answer:?}") };
    why
}

fn create(text: &str) -> Command {
    Command::Make { at: at(text), kind: EntryKind::File {}, parents: true, changes: Changes::default() }
}

fn change(text: &str, changes: Changes) -> Command {
    Command::Change { at: at(text), condition: Condition::default(), changes }
}

fn with_mode(mode: u32) -> Changes {
    Changes { mode: Some(mode), ..Changes::default() }
}

fn claim(world: &mut World, directory: EntryId) -> Result<Applied, Rejected> {
    let Ok(Applied::SessionOpened { client, .. }) = world.run(Command::OpenSession { nonce: [7; 16] }) else {
        panic!("no session")
    };
    world.run(Command::Claim { directory, client, ids: 0 })
}

#[test]
fn stand_ins_take_no_names() {
    let mut root = root_group();
    let mut volume = root.add_volume(1, "/a/v");
    assert_eq!(leads_to(root.run(create("/a/v/d/f"))), "/a/v/d/f");
    assert_eq!(leads_to(root.run(change("/a/v", with_mode(0o700)))), "/a/v");
    for outside in ["/f", "/a", "/a/f", "/b/c/f"] {
        assert_eq!(leads_to(volume.run(create(outside))), outside);
    }
    for world in [&mut root, &mut volume] {
        assert!(matches!(world.run(create("/a/v")), Err(Rejected::AlreadyExists { .. })));
    }
    let top = row(1, "/a/v").group.top_directory();
    assert_eq!(leads_to(claim(&mut root, top)), "/a/v");
    assert_eq!(leads_to(claim(&mut volume, EntryId::ROOT)), "/");
    volume.run(create("/a/v/d/f")).unwrap();
}

#[test]
fn links_are_resolved_up_to_the_border() {
    let mut root = root_group();
    let mut volume = root.add_volume(1, "/a/v");
    for (name, target) in
        [("/in", "a/./v//d/"), ("/twice", "/in/e"), ("/back", "a/v/d/../e"), ("/past", "a/v/..")]
    {
        root.run(link(name, target)).unwrap();
    }
    assert_eq!(leads_to(root.run(create("/twice/f"))), "/a/v/d/e/f");
    assert!(matches!(refusal(root.run(create("/back/f"))), VolumeRefusal::LinkLeadsBack { .. }));
    root.run(create("/past/f")).unwrap();
    volume.run(link("/a/v/out", "../../b")).unwrap();
    volume.run(link("/a/v/own", "/a/v")).unwrap();
    assert_eq!(leads_to(volume.run(create("/a/v/own/out/f"))), "/b/f");
}

#[test]
fn only_its_own_group_says_that_an_id_is_missing() {
    let mut root = root_group();
    let far = EntryId::from_raw(row(1, "/v").group.ids().start + 99);
    assert_eq!(read::entry(&root.memory, far), Err(Rejected::NoSuchEntry { entry: far }), "without volumes");
    let volume = root.add_volume(1, "/v");
    let near = EntryId::from_raw(99);
    for (world, own, foreign) in [(&root, near, far), (&volume, far, near)] {
        assert_eq!(read::entry(&world.memory, own), Err(Rejected::NoSuchEntry { entry: own }));
        assert!(matches!(read::entry(&world.memory, foreign), Err(Rejected::Elsewhere { path: None, .. })));
    }
}

#[test]
fn no_name_on_the_way_to_a_volume_changes() {
    let mut root = root_group();
    let mut volume = root.add_volume(1, "/a/v");
    root.line("mkdir /e");
    let remove = |text| Command::Remove {
        at: at(text),
        recursive: true,
        only: KindFilter::Any {},
        forever: false,
        condition: Condition::default(),
    };
    let rename =
        |source, target| Command::Rename { source: path(source), target: path(target), replace: true };
    let copy = Command::Snapshot { source: path("/a"), target: path("/copy") };

    let refused =
        [remove("/a"), remove("/a/v"), rename("/a", "/b"), rename("/a/v", "/b"), rename("/e", "/a/v"), copy];
    for command in refused {
        assert!(matches!(root.run(command.clone()), Err(Rejected::HoldsVolume { .. })), "{command}");
    }
    let Ok(Applied::SessionOpened { client, .. }) = root.run(Command::OpenSession { nonce: [1; 16] }) else {
        panic!()
    };
    let request = RequestId { client, sequence: 1 };
    let large = Command::BeginSnapshot { source: path("/a"), target: path("/copy"), request };
    assert!(matches!(root.run(large), Err(Rejected::HoldsVolume { .. })));
    for command in [remove("/a/v"), rename("/a/v", "/a/v/d")] {
        assert!(matches!(volume.run(command), Err(Rejected::HoldsVolume { .. })));
    }
}

#[test]
fn directories_above_give_x_to_everybody() {
    let mut root = root_group();
    root.line("mkdir /a");
    root.run(change("/a", with_mode(0o750))).unwrap();
    let add = || Command::AddVolume { volume: row(1, "/a/b/v") };
    assert_eq!(refusal(root.run(add())), VolumeRefusal::ClosedAbove { directory: "/a".to_owned() });
    root.run(change("/a", with_mode(0o711))).unwrap();
    root.run(add()).unwrap();
    for directory in ["/", "/a", "/a/b"] {
        assert_eq!(
            root.run(change(directory, with_mode(0o770))),
            Err(Denial::AboveVolume {}.refuse(directory))
        );
    }
}

#[test]
fn only_a_free_place_becomes_a_volume() {
    let mut root = root_group();
    root.add_volume(1, "/a/v");
    root.run(create("/full/f")).unwrap();
    root.run(link("/l", "full")).unwrap();
    let mut add = |number, text| refusal(root.run(Command::AddVolume { volume: row(number, text) }));
    assert!(matches!(add(2, "/a/v"), VolumeRefusal::Listed { .. }));
    assert!(["/a", "/a/v/w"].into_iter().all(|text| matches!(add(2, text), VolumeRefusal::Nested { .. })));
    for text in ["/full", "/full/f", "/l"] {
        assert!(matches!(add(2, text), VolumeRefusal::DirectoryInUse { .. }), "{text}");
    }
    assert!(matches!(add(2, "/l/v"), VolumeRefusal::ThroughLink { .. }));
    assert!(
        ["/", "/.gfs", "/.gfs/keys"].into_iter().all(|text| add(2, text) == VolumeRefusal::ReservedPath {})
    );
    assert!(matches!(add(1, "/w"), VolumeRefusal::NumberTaken { .. }));

    root.line("mkdir /claimed");
    let claimed = read::stat(&root.memory, &path("/claimed")).unwrap().id;
    claim(&mut root, claimed).unwrap();
    for text in ["/claimed", "/claimed/v", "/claimed/below/v"] {
        let answer = root.run(Command::AddVolume { volume: row(2, text) });
        assert!(matches!(answer, Err(Rejected::Claimed { .. })), "{text}: {answer:?}");
    }
}

#[test]
fn top_directory_takes_over_attributes_and_settings() {
    let mut root = root_group();
    root.line("mkdir /a");
    root.line("mkdir /a/v");
    root.run(change("/a", Changes { replication: Some(2), trash_ms: Some(7), ..Changes::default() }))
        .unwrap();
    let extended = vec![("user.a".to_owned(), vec![1])];
    root.run(change("/a/v", Changes { owner: Some(5), bytes_max: Some(9), extended, ..with_mode(0o700) }))
        .unwrap();
    let mut volume = root.add_volume(1, "/a/v");
    let top = read::stat(&volume.memory, &path("/a/v")).unwrap();
    assert_eq!((top.mode(), top.more.owner, top.more.bytes_max, top.more.extended), (0o700, Some(5), 9, 1));
    assert_eq!(top.parent(), Some(read::stat(&root.memory, &path("/a")).unwrap().id));
    let new = describe_new_volume(&root.memory, row(1, "/a/v").cluster, Vec::new()).unwrap().unwrap();
    assert_eq!((new.replication, new.trash_ms), (2, 7));
    assert_eq!(volume.run(Command::BecomeVolume { new }), Ok(Applied::Done {}), "a repeat");
}

#[test]
fn volume_that_has_served_is_not_made_again() {
    let mut root = root_group();
    root.add_volume(1, "/v");
    root.run(Command::AddVolume { volume: row(1, "/v") }).unwrap();
    let before = volumes::volume_list(&root.memory).unwrap().volumes.remove(0);
    let serve =
        Command::ChangeVolume { masters: before.masters.clone(), before, state: VolumeState::Serving };
    root.run(serve.clone()).unwrap();
    assert_eq!(refusal(root.run(serve)), VolumeRefusal::Changed {});
    assert!(matches!(
        refusal(root.run(Command::AddVolume { volume: row(1, "/v") })),
        VolumeRefusal::Listed { .. }
    ));
}

#[test]
fn volume_refuses_all_names_before_its_stub_is_freed() {
    let mut root = root_group();
    let mut volume = root.add_volume(1, "/a/v");
    volume.run(create("/a/v/f")).unwrap();
    assert!(matches!(refusal(volume.run(Command::RetireVolume {})), VolumeRefusal::HasEntries { .. }));
    volume.line("rm /a/v/f");
    assert!(matches!(refusal(volume.run(Command::RetireVolume {})), VolumeRefusal::HasTrash { .. }));
    volume.now = 5000;
    assert!(matches!(refusal(volume.run(Command::RetireVolume {})), VolumeRefusal::StillCollecting { .. }));
    volume.run(Command::CollectTrash { limit: 9 }).unwrap();
    volume.run(Command::RetireVolume {}).unwrap();
    assert_eq!(leads_to(volume.run(create("/a/v/f"))), "/a/v/f");

    let serial = volumes::volume_list(&root.memory).unwrap().serial;
    let before = volumes::volume_list(&root.memory).unwrap().volumes.remove(0);
    root.run(Command::ChangeVolume { before, state: VolumeState::Removed, masters: Vec::new() }).unwrap();
    assert!(volumes::volume_list(&root.memory).unwrap().serial > serial);
    assert!(matches!(read::stat(&root.memory, &path("/a/v")), Err(Rejected::NotFound { .. })));
    root.run(Command::Delete { path: path("/a"), recursive: false }).unwrap();
}

#[test]
fn wrong_date_moves_no_group_out_of_its_range() {
    const YEAR_MS: u64 = 365 * 24 * 3_600_000;
    let mut root = root_group();
    let mut volume = root.add_volume(5, "/v");
    let next = |world: &World| read::counters(&world.memory).unwrap().next_chunk.raw();
    for world in [&mut root, &mut volume] {
        let group = Group::of_id(next(world));
        world.now = 60 * YEAR_MS;
        world.run(Command::SkipIds {}).unwrap();
        let dated = next(world);
        assert!(dated - group.ids().start > 64 * 3 * YEAR_MS);
        world.now = 200 * YEAR_MS;
        world.run(Command::SkipIds {}).unwrap();
        assert!(group.owns(next(world)) && next(world) > dated);
    }
    let mut ahead = root_group();
    ahead.now = 200 * YEAR_MS;
    ahead.run(Command::SkipIds {}).unwrap();
    assert_eq!(refusal(ahead.run(Command::AddVolume { volume: row(1, "/v") })), VolumeRefusal::OutOfRange {});
}

#[test]
fn search_names_each_volume_that_it_enters_once() {
    let mut root = root_group();
    let mut volume = root.add_volume(1, "/a/v");
    ["/a/f", "/a/w"].into_iter().for_each(|text| drop(root.run(create(text)).unwrap()));
    volume.run(create("/a/v/f")).unwrap();
    // The paths of all pages; a stub that the search enters has a `+`.
    let find = |world: &World, pattern: Option<&str>, mut after: Option<String>| {
        let pattern = pattern.map(|pattern| PathPattern::parse(pattern).unwrap());
        let is_from_above = volumes::own_volume(&world.memory).unwrap().is_some();
        let search = Search {
            at: at("/"),
            name: None,
            path: pattern,
            depth_max: 9,
            is_from_above,
            matches: &|_| true,
        };
        let mut found = Vec::new();
        loop {
            let page = search.page(&world.memory, after.as_deref().map(path).as_ref(), 1).unwrap();
            let mut paths: Vec<_> = page.items.into_iter().map(|(path, _)| path).collect();
            page.closed
                .iter()
                .rev()
                .for_each(|stub| paths.insert(stub.items_before, format!("{}+", stub.path)));
            found.extend(paths);
            after = page.next;
            if after.is_none() {
                return found.join(" ");
            }
        }
    };
    assert_eq!(find(&root, None, None), "/ /a /a/f /a/v+ /a/w");
    assert_eq!(find(&root, None, Some("/a/v/e".to_owned())), "/a/v+ /a/w");
    assert_eq!(find(&root, Some("/a/*"), None), "/a/f /a/v /a/w");
    assert_eq!(find(&volume, None, None), "/a/v /a/v/f");
    assert_eq!(find(&volume, Some("/*/*/f"), None), "/a/v/f");
    assert_eq!(leads_to(path_walk::look_up(&volume.memory, &at("/"))), "/");
}

#[test]
fn restored_root_group_skips_server_ids_that_volumes_may_know() {
    let mut root = world_at_cluster_version(24);
    let skipped_by_restore = |root: &mut World| {
        let next = |root: &World| read::counters(&root.memory).unwrap().next_server.raw();
        let before = next(root);
        root.run(Command::BeginIncarnation { former: Vec::new() }).unwrap();
        next(root) - before
    };
    assert_eq!(skipped_by_restore(&mut root), 0);
    root.add_volume(1, "/a/v");
    assert_eq!(skipped_by_restore(&mut root), 100);
    assert_eq!(skipped_by_restore(&mut root_group()), 100, "later versions skip them without volumes, too");
}
