//! `gfs chown`

use anyhow::Result;
use gfs_client::fs::{At, Changes};

use crate::args::Chown;
use crate::cmd::attributes::recursive_change::change;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::values::owners::Ownership;

pub(crate) fn changes_for(wanted: Ownership) -> Changes {
    let changes = wanted.owner.into_iter().fold(Changes::new(), Changes::owner);
    wanted.group.into_iter().fold(changes, Changes::group)
}

pub(crate) async fn run(session: &Session, args: &Chown) -> Result<()> {
    let fs = &session.fs;
    let changes = changes_for(args.owner);
    let paths = expand_patterns(fs, &args.paths, PathUse::Change).await?;
    for_each_path(paths, leader_probe(fs), async |path| {
        let at = At::from(path);
        let at = if args.no_dereference { at.itself() } else { at };
        let wanted = args.owner;
        change(session, at, args.recursive, |entry| {
            let has_owner = wanted.owner.is_none() || wanted.owner == entry.owner;
            let has_group = wanted.group.is_none() || wanted.group == entry.group;
            (!has_owner || !has_group).then(|| changes.clone().into())
        })
        .await
    })
    .await
}
