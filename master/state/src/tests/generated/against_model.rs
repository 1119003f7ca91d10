//! Compares the state with a naive model: random commands and repeated requests must give the same answers,
//! and lookups the same results.

use std::collections::BTreeMap;

use gfs_fuzz::Dice;
use gfs_proto::id::{ChunkHandle, ChunkIndex, ClientId, RequestId};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;
use proptest::prelude::*;

use super::snapshots_against_model;
use crate::fuzz::generator::{Generator, Scope, small_tree};
use crate::lookup::read;
use crate::tests::model::{Model, raw};
use crate::tests::script::{self, World, path};
use crate::{Applied, Attributes, Command, Entry, Proposal, Rejected, View};

/// Removes the parts of an entry that the model lacks: attributes, and the times of directories.
fn plain(mut entry: Entry) -> Entry {
    entry.more = Attributes::default();
    if entry.is_directory() {
        entry.modified_at = entry.created_at;
    }
    entry
}
fn plain_answer(answer: Result<Applied, Rejected>) -> Result<Applied, Rejected> {
    answer.map(|applied| {
        if let Applied::Entry { entry } = applied { Applied::Entry { entry: plain(entry) } } else { applied }
    })
}

/// Checks that lookups in the state and in the model agree.
pub(in crate::tests) fn compare(view: &dyn View, model: &Model) {
    let mut found = BTreeMap::new();
    let mut directories = vec![FilePath::root()];
    while let Some(directory) = directories.pop() {
        let page = read::list_files_and_directories(view, &directory, "", 1000).unwrap();
        for entry in page.items {
            let path = directory.join(entry.name()).unwrap();
            assert_eq!(read::path_of(view, entry.id), Ok(Some(path.to_string())));
            if entry.is_file() {
                let chunks = read::file_chunks(view, entry.id, ChunkIndex::default(), 1000).unwrap();
                let handles: Vec<u64> = chunks.iter().map(|(_, chunk)| chunk.handle.raw()).collect();
                assert_eq!(handles, model.tree[path.as_str()].chunks);
            } else {
                directories.push(path.clone());
            }
            found.insert(path.to_string(), plain(entry));
        }
    }
    let wanted = model.tree.iter().map(|(path, node)| (path.clone(), plain(node.entry.clone())));
    assert_eq!(found, wanted.collect());
    let trash = read::trash(view, None, 1000).unwrap().items;
    // The model has no entries that are being collected or built.
    let trash = trash.iter().filter(|row| !row.path.is_empty());
    let trash: Vec<_> = trash.map(|row| (row.collect_at.raw(), row.entry.raw())).collect();
    assert_eq!(trash, model.trash.keys().copied().collect::<Vec<_>>());
    let chunks = read::chunks(view, ChunkHandle::default(), 1000).unwrap().items;
    assert_eq!(chunks.len(), model.chunks.len());
    for chunk in chunks {
        let wanted = &model.chunks[&chunk.handle.raw()];
        assert_eq!((chunk.version.raw(), chunk.confirmed.raw()), (wanted.version, wanted.confirmed));
        assert_eq!(raw(&chunk.members), wanted.members);
        assert_eq!(chunk.lease.map(|lease| (lease.primary.raw(), lease.expires_at.raw())), wanted.lease);
        let pending = chunk.pending.map(|grant| (raw(&grant.members), grant.primary.raw(), grant.writer));
        assert_eq!(pending, wanted.pending);
        assert_eq!(chunk.references as usize, model.references(chunk.handle.raw()));
        let origin = read::copy_origin(view, chunk.handle).unwrap();
        let wanted = model.origins.get(&chunk.handle.raw()).copied();
        assert_eq!(origin.map(|origin| (origin.handle.raw(), origin.version.raw())), wanted);
    }
}

fn collect(world: &mut World, model: &mut Model, limit: u32) {
    loop {
        let proposal = Proposal::internal(UnixMs::from_raw(world.now), Command::CollectTrash { limit });
        model.index += 1;
        match world.apply(&proposal).reply {
            Ok(Applied::Collected { more: true, steps }) => assert!(steps >= 1),
            Ok(Applied::Collected { more: false, .. }) => break,
            other => panic!("{other:?}"),
        }
    }
    snapshots_against_model::refresh(world, model);
    model.collect(world.now);
    snapshots_against_model::refresh(world, model);
}

/// Applies the opening, then the commands that the generator makes from these bytes, to the state and the model.
#[expect(clippy::wildcard_enum_match_arm, reason = "the model applies all other commands itself")]
fn play(opening: Vec<Command>, bytes: &[u8]) {
    let (mut world, mut model) = (World::with_servers(), Model::new());
    let mut dice = Dice::new(bytes);
    let mut generator = Generator::new(Scope::Modeled, opening);
    while let Some(proposal) = generator.next_proposal(&mut dice, &world.memory) {
        world.now = world.now.max(proposal.now.raw());
        match proposal.command {
            Command::CollectTrash { limit } => {
                collect(&mut world, &mut model, limit);
                compare(&world.memory, &model);
            }
            Command::BeginSnapshot { source, target, request } => {
                snapshots_against_model::begin(&mut world, &mut model, source, target, request);
            }
            Command::BuildSnapshot { limit, .. } => {
                snapshots_against_model::step(&mut world, &mut model, limit)
            }
            Command::AbandonSnapshot { .. } => snapshots_against_model::abandon(&mut world, &mut model),
            command @ (Command::RaiseLevel { .. } | Command::Fill { .. }) => {
                world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply.unwrap();
                snapshots_against_model::tick(&world, &mut model);
            }
            _ => check_one(&mut world, &mut model, &proposal),
        }
        // Sometimes the client repeats the request of the last snapshot, to get its answer.
        if let Some(question) = snapshots_against_model::question(&world).filter(|_| dice.below(16) == 15) {
            check_one(&mut world, &mut model, &question);
        }
    }
}

fn check_one(world: &mut World, model: &mut Model, proposal: &Proposal) {
    let outcome = world.apply(proposal);
    snapshots_against_model::hear(model, proposal, &outcome);
    let (index, answer) = model.propose(proposal);
    // If the request was a repeated one, the model has returned the stored answer and not used `forced`.
    // Clear `forced`, so that it doesn't become the answer to the next command.
    model.forced = None;
    snapshots_against_model::refresh(world, model);
    assert_eq!(outcome.decided_at.raw(), index, "{proposal}");
    assert_eq!(read::clock(&world.memory), Ok(UnixMs::from_raw(model.now)), "{proposal}");
    assert_eq!(plain_answer(outcome.reply), plain_answer(answer), "{proposal}");
    compare(&world.memory, model);
    snapshots_against_model::check_still(model);
}

proptest! {
    #![proptest_config(script::config(100))]

    #[test]
    fn state_equals_a_naive_model(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
        play(Vec::new(), &bytes);
    }

    #[test]
    fn large_snapshot_equals_its_source_at_the_last_step(
        source in prop_oneof![Just("/a"), Just("/a/b"), Just("/a/f")],
        sequence in 1..99_u64,
        bytes in proptest::collection::vec(any::<u8>(), 0..700),
    ) {
        // The first command of the opening, at log index 6, opens this session.
        let request = RequestId { client: ClientId::from_raw(6), sequence };
        let mut opening = small_tree();
        opening.push(Command::BeginSnapshot { source: path(source), target: path("/s"), request });
        play(opening, &bytes);
    }
}
