//! Compares the events of random commands with what the commands have changed.

use std::collections::{BTreeMap, BTreeSet};

use gfs_fuzz::Dice;
use gfs_proto::versions::UPLOADS_DIRECTORY;

use super::*;
use crate::fuzz::generator::{Generator, Scope, small_tree, versioned_trees};
use crate::lookup::read::{self, NameFilter};
use crate::schema::command::LEVEL;
use crate::schema::events::EventKind;
use crate::tests::generated::invariants::{bytes_of_seed, world_at_cluster_version};
use crate::{Address, Entry, Proposal};

/// Each entry by its path from the root, without a slash at the start.
type Tree = BTreeMap<String, Entry>;

fn list_tree(view: &dyn View) -> Tree {
    let (mut tree, mut open) = (Tree::new(), vec![(String::new(), EntryId::ROOT)]);
    while let Some((above, id)) = open.pop() {
        for entry in read::list_entries(view, &Address::of_id(id), NameFilter::default(), 999).unwrap().items
        {
            let path = format!("{above}{}", entry.name());
            open.extend(entry.is_directory().then(|| (format!("{path}/"), entry.id)));
            tree.insert(path, entry);
        }
    }
    tree
}

/// Takes a path and all below it out of a tree. The keys of the result are the rests of the paths.
fn cut(tree: &mut Tree, top: &str) -> Tree {
    let is_within =
        |path: &str| path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let taken = tree.extract_if(.., |path, _| is_within(path));
    taken.map(|(path, entry)| (path[top.len()..].to_owned(), entry)).collect()
}

/// What a watcher knows after an event. It looks at `actual` only where the event sends it.
fn follow(known: &mut Tree, event: &Event, actual: &Tree) {
    let path = &event.name.path;
    let mut there = cut(&mut actual.clone(), path);
    let (mut arrived, named) = match event.kind {
        EventKind::Created {} => {
            there.retain(|rest, _| rest.is_empty() || event.more.has_entries);
            (there.clone(), there)
        }
        EventKind::Moved {} => {
            let moved = cut(known, &event.more.moved_from.as_ref().unwrap().path);
            (moved.clone(), moved)
        }
        EventKind::Removed {} | EventKind::Marked {} => (Tree::new(), cut(known, path)),
        EventKind::Written {} | EventKind::Changed {} => {
            assert_eq!(known.insert(path.clone(), actual[path].clone()).map(|old| old.id), Some(event.entry));
            return;
        }
        EventKind::VersionRemoved {} => {
            if known.get(path).is_some_and(|current| current.id == event.entry) {
                known.remove(path);
            }
            return;
        }
    };
    assert_eq!((named[""].id, named.len() > 1), (event.entry, event.more.has_entries), "{event:?}");
    if let Some(top) = arrived.get_mut("") {
        *top = actual[path].clone();
    }
    cut(known, path);
    known.extend(arrived.into_iter().map(|(rest, entry)| (format!("{path}{rest}"), entry)));
}

fn check_knows(known: &Tree, actual: &Tree, proposal: &Proposal) {
    let facts = |tree: &Tree| -> Vec<_> {
        tree.iter().map(|(path, entry)| (path.clone(), entry.id, entry.mode(), entry.more.owner)).collect()
    };
    assert_eq!(facts(known), facts(actual), "after {proposal}");
    for (path, file) in actual.iter().filter(|(_, entry)| entry.is_file() && !entry.more.owes_event) {
        let lengths = known[path].length().zip(file.length());
        assert!(lengths.is_none_or(|(known, actual)| known == actual), "length of {path} after {proposal}");
        assert_eq!(known[path].more.extended_bytes, file.more.extended_bytes, "{path} after {proposal}");
    }
}

#[test]
fn events_of_random_commands_tell_exactly_what_changed() {
    let mut kinds = BTreeSet::new();
    for seed in 0..80 {
        let mut world = world_at_cluster_version(LEVEL.into());
        let bytes = bytes_of_seed(seed);
        let mut tree = if seed < 60 { small_tree() } else { versioned_trees() };
        // Hidden names give no events.
        tree.retain(|command| !command.to_string().contains(UPLOADS_DIRECTORY));
        let opening = [vec![open(EntryId::ROOT, "", u64::MAX)], tree].concat();
        let (mut dice, mut generator) = (Dice::new(&bytes), Generator::new(Scope::AllCommands, opening));
        let (mut known, mut position) = (Tree::new(), None);
        while let Some(proposal) = generator.next_proposal(&mut dice, &world.memory) {
            // Volumes have events of their own, and the commands of queues would end this one.
            if position.is_some() && matches!(proposal.command.tag(), 96..=100 | 110..=113) {
                continue;
            }
            let is_refused = world.apply(&proposal).reply.is_err();
            let (queue, actual) = (queue(&world.memory, EntryId::ROOT, ""), list_tree(&world.memory));
            let page = events::page(&world.memory, &queue, position.unwrap_or(queue.first)).unwrap();
            assert!(!page.has_gap && (!is_refused || page.events.is_empty()), "{proposal}: {page:?}");
            position = Some(page.next);
            for (_, event) in &page.events {
                kinds.insert(event.kind.tag());
                follow(&mut known, event, &actual);
            }
            check_knows(&known, &actual, &proposal);
        }
    }
    assert!(kinds.is_superset(&(1..=7).collect()), "{kinds:?}");
}
