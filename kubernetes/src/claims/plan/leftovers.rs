//! Tokens and unfinished directories that nothing needs. A finished directory is never a leftover: a new Kubernetes
//! knows none of them.

use std::collections::BTreeSet;

use super::Step;
use crate::claims::layout::{Kind, Name};
use crate::claims::world::{World, name_of_content};

pub(super) fn find(world: &World) -> Vec<Step> {
    let mut needed: BTreeSet<&str> = world.volumes.keys().map(String::as_str).collect();
    needed.extend(world.volumes.values().filter_map(|volume| world.secret_of(volume)));
    // Pods go on using a claim whose PersistentVolume was removed by force.
    needed.extend(world.claims.values().map(|claim| claim.spec.volume_name.as_str()));
    let users = world.audit.iter().flat_map(|audit| &audit.users);
    let tokens: BTreeSet<&Name> = world.secrets.iter().chain(users).collect();
    let tokens = tokens.into_iter().filter(|name| !needed.contains(name.as_str()));
    let unfinished = world.audit.iter().flat_map(|audit| &audit.unfinished);
    let abandoned = unfinished.filter(|name| !is_being_made(world, name));
    tokens.cloned().map(Step::RemoveToken).chain(abandoned.cloned().map(Step::RemoveUnfinished)).collect()
}

fn is_being_made(world: &World, name: &Name) -> bool {
    match name.kind() {
        Kind::Volume => {
            let mut waiting = world.claims.values().filter(|claim| claim.is_waiting());
            world.volumes.contains_key(name.as_str())
                || waiting.any(|claim| Name::of_uid(Kind::Volume, &claim.metadata.uid).as_ref() == Some(name))
        }
        Kind::Snapshot => world.snapshots.as_ref().is_none_or(|all| {
            all.contents.iter().any(|content| name_of_content(content).as_ref() == Some(name))
        }),
    }
}
