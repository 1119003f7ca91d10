//! Random commands go to a root group with two volumes, and to one group without volumes. Both must hold the same tree.

use std::collections::BTreeMap;

use gfs_fuzz::Dice;
use proptest::prelude::*;

use super::*;
use crate::lookup::find::Search;
use crate::tests::script;
use crate::{Condition, KindFilter};

const VOLUMES: [&str; 2] = ["/a", "/b/a"];
/// How often a command follows `Elsewhere`, as in the SDK.
const HOPS_MAX: usize = 40;

fn random_path(dice: &mut Dice<'_>) -> String {
    (0..=dice.below(3)).map(|_| ["/a", "/b", "/c"][dice.index(3)]).collect()
}

fn random_command(dice: &mut Dice<'_>) -> Command {
    let (first, second) = (random_path(dice), random_path(dice));
    let (condition, changes, flag) = (Condition::default(), Changes::default(), dice.below(2) == 0);
    match dice.below(9) {
        0 | 1 => Command::Make { at: at(&first), kind: EntryKind::Directory {}, parents: flag, changes },
        2 => Command::Make { at: at(&first), kind: EntryKind::File {}, parents: flag, changes },
        3 => link(&first, &format!("{}{second}", ["", ".", "..", "../.."][dice.index(4)])),
        4 => Command::Remove {
            at: at(&first),
            recursive: flag,
            only: KindFilter::Any {},
            forever: false,
            condition,
        },
        5 => Command::Move {
            source: at(&first),
            target: at(&second),
            replace: flag,
            condition,
            length: None,
            changes,
        },
        6 => Command::Link { at: at(&first), target: at(&second) },
        7 => Command::Snapshot { source: path(&first), target: path(&second) },
        _ => {
            let changes = Changes { owner: Some(dice.byte().into()), ..changes };
            Command::Change { at: at(&first).following_links(), condition, changes }
        }
    }
}

/// Replaces the path of `command` that a group has refused.
#[expect(clippy::wildcard_enum_match_arm, reason = "the test makes no other commands")]
fn go_on(command: &mut Command, asked: &Address, to: &gfs_proto::path::FilePath) {
    let paths = match command {
        Command::Make { at, .. } | Command::Remove { at, .. } | Command::Change { at, .. } => {
            vec![&mut at.path]
        }
        Command::Move { source: at, target, .. } | Command::Link { at, target } => {
            vec![&mut at.path, &mut target.path]
        }
        Command::Snapshot { source, target } => vec![source, target],
        other => panic!("{other}"),
    };
    *paths.into_iter().find(|path| **path == asked.path).expect("the refusal names an address") = to.clone();
}

/// Sends a command to any group, and follows the refusals. `None` if it has no end: source and target are in different
/// groups, or links form a loop.
fn route(groups: &mut [World], mut group: usize, mut command: Command) -> Option<Result<Applied, Rejected>> {
    for _ in 0..HOPS_MAX {
        match groups[group].run(command.clone()) {
            Err(Rejected::Elsewhere { asked, path: Some(to) }) => {
                go_on(&mut command, &asked, &to);
                group = VOLUMES.iter().position(|top| to.is_within(&path(top))).map_or(0, |at| at + 1);
            }
            answer => return Some(answer),
        }
    }
    None
}

/// Kind, owner and number of names of each path.
fn tree_of(groups: &[World]) -> BTreeMap<String, (EntryKind, Option<u32>, u32)> {
    let search = Search {
        at: at("/"),
        name: None,
        path: None,
        depth_max: 99,
        is_from_above: true,
        matches: &|_| true,
    };
    let found = groups.iter().flat_map(|world| search.page(&world.memory, None, 9999).unwrap().items);
    found.map(|(path, entry)| (path, (entry.kind.clone(), entry.more.owner, entry.link_count()))).collect()
}

proptest! {
    #![proptest_config(script::config(40))]

    #[test]
    fn groups_together_behave_like_one(bytes in proptest::collection::vec(any::<u8>(), 0..900)) {
        let (mut root, mut one) = (root_group(), root_group());
        let volumes = [root.add_volume(1, VOLUMES[0]), root.add_volume(2, VOLUMES[1])];
        let mut groups = [vec![root], volumes.to_vec()].concat();
        for top in VOLUMES {
            one.run(Command::Mkdir { path: path(top), parents: true }).unwrap();
        }
        let mut dice = Dice::new(&bytes);
        while !dice.is_empty() {
            let command = random_command(&mut dice);
            let mut tried = one.clone();
            let expected = tried.run(command.clone());
            // A link to another group is resolved in two steps, so `parents` makes its missing target there.
            if matches!((&command, &expected), (Command::Make { parents: true, .. }, Err(Rejected::AlreadyExists { .. }))) {
                continue;
            }
            match route(&mut groups, dice.index(3), command.clone()) {
                None => {
                    let has_two = matches!(command, Command::Move { .. } | Command::Link { .. } | Command::Snapshot { .. });
                    prop_assert!(has_two || expected.is_err(), "{command}");
                }
                Some(Err(Rejected::HoldsVolume { .. } | Rejected::Volume { .. })) => {}
                Some(answer) => {
                    prop_assert_eq!(answer.is_ok(), expected.is_ok(), "{}: {:?}, not {:?}", command, answer, expected);
                    one = tried;
                }
            }
            prop_assert_eq!(tree_of(&groups), tree_of(std::slice::from_ref(&one)), "after {}", command);
        }
    }
}
