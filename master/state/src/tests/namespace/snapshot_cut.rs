//! Large snapshots whose source changes while they are built.

use std::cell::Cell;

use gfs_proto::id::{EntryId, LogIndex};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::chunks::copy_on_write;
use crate::lookup::{cut, read};
use crate::namespace::cut_search::{self, SEARCH_ONLY};
use crate::namespace::snapshot_cut::WATCHED_PAGE_ROWS;
use crate::tests::script::path;
use crate::tests::{Counting, World};
use crate::{Applied, Command, Entry, Proposal, apply};

const PATHS: [&str; 9] = ["/a/f", "/a/g", "/a/d", "/a/d/f", "/a/d/e", "/a/d/e/f", "/a/z", "/x", "/x/f"];

fn world() -> World {
    let mut world = World::with_attributes();
    world.run_lines("level 17; open 1; mkdir /a");
    world
}

fn entry_at(world: &World, at: &str) -> Option<Entry> {
    read::stat(&world.memory, &path(at)).ok()
}

/// Adds a chunk whose lease is still valid. Returns its handle, unless the file takes none.
fn add_leased_chunk(world: &mut World, at: &str) -> Option<String> {
    let file = entry_at(world, at).filter(Entry::is_file)?;
    let handle = read::next_chunk_handle(&world.memory).unwrap();
    world.run_lines(&format!("add {} {} 1,2 1; confirm {handle} v1 9", file.id, file.chunk_count));
    Some(handle.to_string())
}

fn revoke(world: &mut World, handle: &str) {
    world.run_lines(&format!("revoke {handle} v1 1,2 1,2 1; confirm {handle} v2 0; finish {handle} v2/0 7"));
}

/// The change may be refused.
fn change_something(world: &mut World, random: &mut StdRng) {
    let [one, other] = [(); 2].map(|()| *PATHS.choose(random).unwrap());
    let id = entry_at(world, one).map(|entry| entry.id).unwrap_or_default();
    let lines = match random.random_range(0..14) {
        0..3 => format!("create {one}"),
        3..5 => format!("mkdir -p {one}"),
        5 => format!("mv -f {one} {other}"),
        6 => format!("link {one} {other}"),
        7 => format!("rm -r {one}"),
        8 => format!("rm -r {one}; expedite {id}; collect 100"),
        9 => format!("truncate {id} 0"),
        10 => format!("xattr {one} user.n {}", random.random_range(0..9)),
        _ => return add_leased_chunk(world, one).iter().for_each(|handle| revoke(world, handle)),
    };
    lines.split("; ").for_each(|line| drop(world.line(line)));
}

fn describe_tree(world: &mut World, at: &str) -> String {
    let entry = entry_at(world, at).unwrap();
    let mut text =
        format!("{:?} {:?} {}", entry.kind, entry.more.length, world.line(&format!("xattrs {at}")));
    if entry.is_file() {
        let chunks = read::file_chunks(&world.memory, entry.id, Default::default(), 100).unwrap();
        return format!("{text} {:?}", chunks.iter().map(|(_, chunk)| chunk.handle).collect::<Vec<_>>());
    }
    for name in ["d", "e", "f", "g", "z"] {
        if entry_at(world, &format!("{at}/{name}")).is_some() {
            text += &format!(" {name}=({})", describe_tree(world, &format!("{at}/{name}")));
        }
    }
    text
}

/// For each name in a tree, the names of the same entry in that tree.
fn names_of_entries(world: &World, top: &str) -> Vec<Vec<&'static str>> {
    let id = |name: &str| entry_at(world, &name.replacen("/a", top, 1)).map(|entry| entry.id);
    let inside = || PATHS.into_iter().filter(|name| name.starts_with("/a") && id(name).is_some());
    inside().map(|name| inside().filter(|other| id(other) == id(name)).collect()).collect()
}

fn begin(world: &mut World) -> String {
    let session = read::first_sessions(&world.memory, 1).unwrap()[0];
    world.run_lines(&format!("begin /a /s {session}:1"));
    format!("build {} 1", read::running_snapshot(&world.memory).unwrap().unwrap().root)
}

#[test]
fn copy_shows_the_cut_whatever_happens_later() {
    for seed in 0..100 {
        let (mut world, random) = (world(), &mut StdRng::seed_from_u64(seed));
        let keeps_links = seed >= 60;
        if keeps_links {
            world.run_lines("level 25; mkdir /a/d; create /a/f; link /a/f /a/z; link /a/f /a/d/f");
        }
        (0..40).for_each(|_| change_something(&mut world, random));
        let step = begin(&mut world);
        (0..3).for_each(|_| change_something(&mut world, random));
        world.run_lines(&step);
        let at_cut = describe_tree(&mut world, "/a");
        let names = names_of_entries(&world, "/a");
        for _ in 0..200 {
            if read::running_snapshot(&world.memory).unwrap().is_some() {
                (0..4).for_each(|_| change_something(&mut world, random));
                world.run_lines(&step);
            }
        }
        assert_eq!(describe_tree(&mut world, "/s"), at_cut, "seed {seed}");
        assert!(!keeps_links || names_of_entries(&world, "/s") == names, "seed {seed}");
        assert_eq!(cut::current(&world.memory), Ok(None), "seed {seed}");
    }
}

#[test]
fn cut_waits_for_leases_in_the_source_and_then_its_chunks_count_as_shared() {
    let mut world = world();
    world.run_lines("create /a/f; create /x");
    let [inside, _] = ["/a/f", "/x"].map(|at| add_leased_chunk(&mut world, at).unwrap());
    let step = begin(&mut world);
    assert_eq!(world.line(&step), format!("built 0 rows, {inside} may still be written"));
    revoke(&mut world, &inside);
    assert_eq!(world.line(&step), "built 0 rows");
    let is_shared = |at| {
        let file = entry_at(&world, at).unwrap().id;
        let (_, chunk) = &read::file_chunks(&world.memory, file, Default::default(), 1).unwrap()[0];
        copy_on_write::is_shared(&world.memory, chunk, file).unwrap()
    };
    assert_eq!(["/a/f", "/x"].map(is_shared), [true, false]);
}

#[test]
fn no_writer_gets_a_chunk_that_the_cut_needs() {
    for (level, is_refused) in [(22, false), (23, true)] {
        let mut world = world();
        world.run_lines(&format!("level {level}; create /a/f; create /x"));
        let [inside, outside] = ["/a/f", "/x"].map(|at| add_leased_chunk(&mut world, at).unwrap());
        [&inside, &outside].into_iter().for_each(|handle| revoke(&mut world, handle));
        let step = begin(&mut world);
        world.run_lines(&format!("{step}; grant {outside} v2 1,2 1,2 1"));
        let result = world.line(&format!("grant {inside} v2 1,2 1,2 1"));
        assert_eq!(result.starts_with("rejected"), is_refused, "version {level}: {result}");
    }
}

#[test]
fn reads_for_a_copied_file_are_few_at_any_depth() {
    const FILES: usize = 100;
    let (mut world, deep) = (world(), format!("/a{}", "/d".repeat(20)));
    world.run_lines(&format!("mkdir -p {deep}"));
    for number in 0..FILES {
        world.run_lines(&format!("create {deep}/{number}"));
        let handle = add_leased_chunk(&mut world, &format!("{deep}/{number}")).unwrap();
        revoke(&mut world, &handle);
    }
    let step = begin(&mut world);
    // The cut, and the directories.
    (0..=20).for_each(|_| world.run_lines(&step));
    let root = read::running_snapshot(&world.memory).unwrap().unwrap().root;
    let view = Counting { base: &world.memory, rows: Cell::new(0) };
    let proposal = Proposal::internal(Default::default(), Command::BuildSnapshot { root, limit: 200 });
    let built = apply(&view, LogIndex::from_raw(9999), &proposal).reply;
    assert_eq!(built, Ok(Applied::Built { rows: 200, more: true, still_writable: None }));
    assert!(view.rows.get() <= 20 * FILES, "{} rows", view.rows.get());
}

/// Makes the list of watched chunks longer than one step of the search.
fn lease_a_page_elsewhere(world: &mut World) {
    world.run_lines("create /busy");
    for _ in 0..=WATCHED_PAGE_ROWS {
        add_leased_chunk(world, "/busy").unwrap();
    }
}

fn is_cut(world: &World) -> bool {
    cut::active(&world.memory).unwrap().is_some()
}

#[test]
fn search_in_steps_finds_leases_that_arrive_behind_it() {
    let mut world = world();
    world.run_lines("level 18; mkdir /x; create /x/f; create /a/idle");
    let [outside, idle] = ["/x/f", "/a/idle"].map(|at| add_leased_chunk(&mut world, at).unwrap());
    world.run_lines(&format!("revoke {idle} v1 1,2 1,2 1; confirm {idle} v2 0"));
    lease_a_page_elsewhere(&mut world);
    let step = begin(&mut world);
    let grant = format!("grant {idle} v2 1,2 1,2 1; confirm {idle} v3 9");
    for (arrival, handle, departure) in [
        ("mv /x/f /a/f", &outside, "mv /a/f /x/f"),
        ("mv /x /a/d", &outside, "mv /a/d /x"),
        ("link /x/f /a/g", &outside, "rm /a/g"),
        (grant.as_str(), &idle, "mv /a/idle /idle"),
    ] {
        assert_eq!(world.line(&step), "built 0 rows");
        assert!(!is_cut(&world), "{arrival}");
        world.run_lines(arrival);
        assert_eq!(world.line(&step), format!("built 0 rows, {handle} may still be written"), "{arrival}");
        world.run_lines(departure);
    }
    // Changes that bring no lease don't set the search back.
    world.run_lines(&format!("{step}; mkdir /a/e; create /z; mv /z /a/z; mv /x /y; {step}"));
    assert!(is_cut(&world));
}

#[test]
fn search_takes_one_step_at_cluster_version_17() {
    let mut world = world();
    lease_a_page_elsewhere(&mut world);
    let step = begin(&mut world);
    world.run_lines(&step);
    assert!(is_cut(&world));
}

/// Takes enough steps for two pages of watched chunks. Returns the root of the copy.
fn search_ahead(world: &mut World) -> EntryId {
    let root = read::running_snapshot(&world.memory).unwrap().unwrap().root;
    (0..2).for_each(|_| world.run_lines(&format!("build {root} {SEARCH_ONLY}")));
    assert_eq!(cut_search::position(&world.memory), Ok(Some(cut_search::END.to_vec())));
    assert!(!is_cut(world));
    root
}

#[test]
fn cut_reads_no_leases_outside_of_its_source() {
    let mut world = world();
    world.run_lines("level 19; create /a/f");
    let inside = add_leased_chunk(&mut world, "/a/f").unwrap();
    lease_a_page_elsewhere(&mut world);
    let step = begin(&mut world);
    let root = search_ahead(&mut world);
    assert_eq!(world.line(&step), format!("built 0 rows, {inside} may still be written"));
    revoke(&mut world, &inside);
    assert_eq!(cut_search::listed_chunks(&world.memory, None, 1), Ok(Vec::new()));
    let view = Counting { base: &world.memory, rows: Cell::new(0) };
    let proposal = Proposal::internal(Default::default(), Command::BuildSnapshot { root, limit: u32::MAX });
    apply(&view, LogIndex::from_raw(9999), &proposal).reply.unwrap();
    assert!(view.rows.get() < WATCHED_PAGE_ROWS, "{} rows", view.rows.get());
    world.run_lines(&step);
    assert!(is_cut(&world));
}

#[test]
fn cut_waits_for_leases_that_arrive_after_the_search() {
    for case in 0..5 {
        let mut world = world();
        world.run_lines("level 19; mkdir /x; create /x/f; create /a/idle");
        let [outside, idle] = ["/x/f", "/a/idle"].map(|at| add_leased_chunk(&mut world, at).unwrap());
        world.run_lines(&format!("revoke {idle} v1 1,2 1,2 1; confirm {idle} v2 0"));
        let step = begin(&mut world);
        search_ahead(&mut world);
        let (arrival, handle, departure) = match case {
            0 => ("mv /x/f /a/f".to_owned(), outside, "mv /a/f /x/f"),
            1 => ("mv /x /a/d".to_owned(), outside, "mv /a/d /x"),
            2 => ("link /x/f /a/g".to_owned(), outside, "rm /a/g"),
            3 => (format!("grant {idle} v2 1,2 1,2 1; confirm {idle} v3 9"), idle, "mv /a/idle /idle"),
            _ => {
                ("mv /a/idle /a/f".to_owned(), add_leased_chunk(&mut world, "/a/idle").unwrap(), "mv /a/f /f")
            }
        };
        world.run_lines(&arrival);
        assert_eq!(world.line(&step), format!("built 0 rows, {handle} may still be written"), "{arrival}");
        world.run_lines(&format!("{departure}; {step}"));
        assert!(is_cut(&world), "{arrival}");
    }
}

#[test]
fn failed_snapshot_drops_its_list_of_leases() {
    let mut world = world();
    world.run_lines("level 19; create /a/f");
    add_leased_chunk(&mut world, "/a/f").unwrap();
    let step = begin(&mut world);
    search_ahead(&mut world);
    assert_eq!(cut_search::listed_chunks(&world.memory, None, 2).unwrap().len(), 1);
    world.run_lines(&format!("mv /a /b; {step}"));
    assert_eq!(cut_search::listed_chunks(&world.memory, None, 1), Ok(Vec::new()));
    assert_eq!(cut::current(&world.memory), Ok(None));
}
