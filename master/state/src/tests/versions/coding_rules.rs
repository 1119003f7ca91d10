//! The erasure coding rule of a directory, and the files and old versions that it applies to.

use super::*;
use crate::lookup::coding_rules::{CodingRules, is_coding_used};
use crate::schema::codec::{Framed, encode};
use crate::schema::coding_rule::CodingRule;
use crate::schema::command::{AttributeChange, CODING_LEVEL};
use crate::tests::script::path;
use crate::tests::user_sessions::{change, rename};

fn coded(code: &str) -> Option<CodingRule> {
    Some(CodingRule { code: code.parse().ok(), after_ms: 5, racks: Some(1) })
}
fn with_rule(rule: Option<CodingRule>) -> Changes {
    Changes { coding: Some(rule), ..Changes::default() }
}

#[test]
fn nearest_rule_covers_old_versions_but_not_the_trash() {
    let mut world = world_at_cluster_version(CODING_LEVEL.into());
    world.run_lines("now 1; mkdir /v; mkdir /v/hot; mkdir /d");
    world.propose_own(set_versions("/v", Versioning::On)).unwrap();
    let files = ["/v/f", "/v/hot/f", "/v/hot/f", "/d/f", "/d/g"].map(|name| {
        world.propose_own(publish(name, Changes::default())).unwrap();
        read::stat(&world.memory, &path(name)).unwrap().id
    });
    let rules_in = |world: &World| {
        let mut rules = CodingRules::default();
        files.map(|id| rules.of_file(&world.memory, &read::entry(&world.memory, id).unwrap()).unwrap())
    };
    let (top, none, own) = (coded("4+2"), coded("none"), coded("2+2"));
    world.propose_own(change(at("/v/hot"), with_rule(none))).unwrap();
    assert!(!is_coding_used(&world.memory));
    world.propose_own(change(at("/"), with_rule(top))).unwrap();
    world.propose_own(change(at("/d"), with_rule(own))).unwrap();
    assert!(is_coding_used(&world.memory));
    assert_eq!(rules_in(&world), [top, none, none, own, own]);

    world.propose_own(change(at("/v/hot"), with_rule(None))).unwrap();
    world.propose_own(rename("/d/g", "/g", Changes::default())).unwrap();
    world.propose_own(Command::Delete { path: path("/d"), recursive: true }).unwrap();
    assert_eq!(rules_in(&world), [top, top, top, None, top]);
    assert!(matches!(
        world.propose_own(change(at("/g"), with_rule(own))),
        Err(Rejected::NotADirectory { .. })
    ));
}

#[test]
fn rule_needs_its_cluster_version_in_every_command() {
    let changes = with_rule(None);
    let parts = vec![Framed(AttributeChange { at: at("/"), changes: changes.clone() })];
    for command in [change(at("/"), changes.clone()), publish("/f", changes), Command::ChangeAll { parts }] {
        assert_eq!(command.required_level(), CODING_LEVEL, "{command}");
    }
}

#[test]
fn rule_keeps_its_golden_bytes() {
    let stored = crate::Attributes { coding: coded("4+2"), ..Default::default() };
    assert_eq!(encode(&stored), [1, 40, 1, 0x42, 5, 1, 1]);
    assert_eq!(encode(&with_rule(coded("none"))), [1, 18, 1, 0, 5, 1, 1]);
    assert_eq!(encode(&with_rule(None)), [1, 18, 0]);
}
