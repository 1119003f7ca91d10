//! `gfs mv`

use anyhow::Result;
use gfs_client::fs::{At, Attributes, Error};

use crate::args::Mv;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{IfFound, usage_error};
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{base_name, join_path, normalize_path, not_a_directory_error};
use crate::output::results::FileResult;

pub(crate) async fn run(session: &Session, args: &Mv) -> Result<()> {
    let fs = &session.fs;
    let Some((typed_target, sources)) = args.paths.split_last() else {
        return Err(usage_error("give the path to move, and its destination"));
    };
    let target = normalize_path(typed_target);
    let existing = fs.attributes(&target).await.if_found()?;
    let into = existing.as_ref().is_some_and(Attributes::is_directory);
    let is_directory =
        async |path: &str| Ok::<_, Error>(fs.attributes(At::from(path).itself()).await?.is_directory());
    let sources = expand_patterns(fs, sources, PathUse::Change).await?;
    if sources.len() > 1 && !into {
        return Err(not_a_directory_error(fs, typed_target).await);
    }
    for_each_path(sources, leader_probe(fs), async |source| {
        // `mv dir new/` may rename a directory, but a file can't become `new/`.
        if typed_target.ends_with('/') && !into && (existing.is_some() || !is_directory(source).await?) {
            return Err(not_a_directory_error(fs, typed_target).await);
        }
        let target =
            if into && target != source { join_path(&target, base_name(source)) } else { target.clone() };
        let rename = fs.rename(source, &target);
        let rename = if args.force { rename.replace() } else { rename };
        rename.await?;
        session.print(&FileResult::Moved { source, target: &target }, String::new)
    })
    .await
}
