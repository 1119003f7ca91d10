//! Tests with random commands of all cluster versions. All invariants hold after each command, and a refused command
//! changes nothing ([`World::apply`] checks this).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use gfs_fuzz::Dice;
use proptest::prelude::*;

use crate::fuzz::generator::{Generator, Scope, empty_volume, small_tree, versioned_trees};
use crate::schema::command::LEVEL;
use crate::tests::compatibility::first_release::Numbers;
use crate::tests::script::{self, World};
use crate::{Applied, Command, Proposal, Rejected, Table, View};

const VOLUME_TAGS: RangeInclusive<u8> = 96..=100;

/// Makes a small tree, then applies the commands that the generator makes from these bytes, if `is_wanted` accepts
/// them. Returns the tag and the answer of each.
pub(in crate::tests) fn apply_random_commands(
    world: &mut World,
    bytes: &[u8],
    is_wanted: impl Fn(&Proposal) -> bool,
) -> Vec<(u8, Result<Applied, Rejected>)> {
    apply_after_opening(small_tree(), world, bytes, is_wanted)
}

pub(in crate::tests) fn apply_after_opening(
    opening: Vec<Command>,
    world: &mut World,
    bytes: &[u8],
    is_wanted: impl Fn(&Proposal) -> bool,
) -> Vec<(u8, Result<Applied, Rejected>)> {
    let mut dice = Dice::new(bytes);
    let mut generator = Generator::new(Scope::AllCommands, opening);
    let mut answers = Vec::new();
    while let Some(proposal) = generator.next_proposal(&mut dice, &world.memory) {
        world.now = world.now.max(proposal.now.raw());
        if is_wanted(&proposal) {
            answers.push((proposal.command.tag(), world.apply(&proposal).reply));
        }
    }
    answers
}

/// Bytes for some 130 commands, which are the same in every run.
pub(in crate::tests) fn bytes_of_seed(seed: u64) -> Vec<u8> {
    let mut numbers = Numbers(seed);
    (0..1300).map(|_| u8::try_from(numbers.below(256)).unwrap()).collect()
}

pub(in crate::tests) fn world_at_cluster_version(level: u64) -> World {
    let mut world = World::with_servers();
    if level > 0 {
        world.line(&format!("level {level}"));
        world.line("fill 9");
    }
    world
}

/// Fails for a new command until it has a recipe in `fuzz/generator/recipes.rs`.
#[test]
fn generator_makes_every_command_succeed() {
    let mut commands = BTreeSet::new();
    let mut results = BTreeSet::new();
    for seed in 0..300 {
        let mut world = world_at_cluster_version(LEVEL.into());
        let opening = match seed {
            0..240 => small_tree(),
            240..270 => empty_volume(),
            _ => versioned_trees(),
        };
        for (command, answer) in apply_after_opening(opening, &mut world, &bytes_of_seed(seed), |_| true) {
            if let Ok(applied) = answer {
                commands.insert(command);
                results.insert(applied.tag());
            }
        }
    }
    // Other commands soon fill a volume, or take the path of a new one. So these get runs of their own.
    for seed in 0..3000 {
        if commands.range(VOLUME_TAGS).count() == VOLUME_TAGS.count() {
            break;
        }
        let opening = if seed % 2 == 0 { empty_volume() } else { Vec::new() };
        let is_wanted = |proposal: &Proposal| VOLUME_TAGS.contains(&proposal.command.tag());
        let answers = apply_after_opening(
            opening,
            &mut world_at_cluster_version(LEVEL.into()),
            &bytes_of_seed(seed),
            is_wanted,
        );
        commands.extend(answers.into_iter().filter(|(_, answer)| answer.is_ok()).map(|(tag, _)| tag));
    }
    let missing = |all: &[(u8, &'static str)], seen: &BTreeSet<u8>| -> Vec<&str> {
        all.iter().filter(|(tag, _)| !seen.contains(tag)).map(|(_, name)| *name).collect()
    };
    assert_eq!(missing(Command::TAGS, &commands), [""; 0]);
    assert_eq!(missing(Applied::TAGS, &results), [""; 0]);
}

proptest! {
    #![proptest_config(script::config(100))]

    #[test]
    fn invariants_hold_after_any_commands(
        bytes in proptest::collection::vec(any::<u8>(), 0..1500),
        level in prop_oneof![Just(0), Just(2), Just(LEVEL)],
    ) {
        let mut world = world_at_cluster_version(level.into());
        apply_random_commands(&mut world, &bytes, |_| true);
        // Delete everything and collect the trash. `World::line` checks the invariants here, too.
        for name in ["a", "b", "c", "é"] {
            world.line(&format!("rm -r /{name}"));
        }
        world.now += 1 << 40;
        for _ in 0..1000 {
            if world.line("expire 100") == "0 sessions expired" && !world.line("collect 1000").contains("more") {
                break;
            }
        }
    }
}

#[test]
fn deleted_tree_leaves_no_rows() {
    let mut world = World::with_attributes();
    let rows = |world: &World| {
        let table = |table| world.memory.scan(table, &[], &[0xff; 20], usize::MAX);
        [Table::Entry, Table::Name, Table::FileChunk, Table::Chunk, Table::Trash].map(table)
    };
    let before = rows(&world).map(|rows| rows.len());
    for line in [
        "open 1",
        "make -p directory /a/b",
        "make file /a/f",
        "link /a/f /a/b/g",
        "link /a/f /a/h",
        "make link:/a /a/l",
        "xattr /a/f user.a 1",
        "xattr /a/b user.b 2",
        "hold e4 k8",
        "add e4 0 1 1",
        "change /a/f replication=2",
        "remove -r /a",
        "close k8",
        "now 5000",
        "collect 3",
        "collect 3",
        "collect 100",
    ] {
        let answer = world.line(line);
        assert!(!answer.contains("rejected"), "{line}: {answer}");
    }
    assert_eq!(rows(&world).map(|rows| rows.len()), before);
    assert_eq!(world.line("counters"), "0 files, 1 directories, 0 chunks, 0 sessions");
}
