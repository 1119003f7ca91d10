//! `gfs ln`

use anyhow::Result;
use gfs_client::fs::{At, Attributes, Error, Gfs};

use crate::args::Ln;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{self, IfFound, failed_with, usage_error};
use crate::files::entry_json::print_if_json;
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::remote_path::{base_name, join_path, normalize_path, not_a_directory_error};
use crate::files::remote_temp_entry::{remote_temporary_path_beside, rename_over_or_discard};

pub(crate) async fn run(session: &Session, args: &Ln) -> Result<()> {
    let fs = &session.fs;
    let Some((typed_target, sources)) = args.paths.split_last() else {
        return Err(usage_error("give the path to link to, and the path of the new link"));
    };
    let target = normalize_path(typed_target);
    let is_into_directory = is_target_directory(fs, args, typed_target, &target).await?;
    if !is_into_directory && (sources.len() > 1 || typed_target.ends_with('/')) {
        return Err(not_a_directory_error(fs, typed_target).await);
    }
    // A symbolic link may point to any text, so patterns are not expanded.
    let sources = match args.symbolic {
        true => sources.iter().map(|source| Ok(source.clone())).collect(),
        false => expand_patterns(fs, sources, PathUse::Change).await?,
    };
    for_each_path(sources, leader_probe(fs), async |source| {
        let name = base_name(source.trim_end_matches('/'));
        let target = if is_into_directory { join_path(&target, name) } else { target.clone() };
        let linked = create_link(fs, args, source, &target).await;
        let entry = linked.map_err(|error| explain_refusal(error.named(&target)))?;
        print_if_json(session, &target, &entry)
    })
    .await
}

/// Whether the last argument is a directory in which the links are made.
async fn is_target_directory(fs: &Gfs, args: &Ln, typed_target: &str, target: &str) -> Result<bool> {
    let at = At::from(target);
    let at = if args.no_dereference && !typed_target.ends_with('/') { at.itself() } else { at.followed() };
    Ok(fs.attributes(at).await.if_found()?.is_some_and(|entry| entry.is_directory()))
}

async fn create_link(fs: &Gfs, args: &Ln, source: &str, target: &str) -> Result<Attributes, Error> {
    let make = async |at: &str| match args.symbolic {
        true => fs.symlink(source, at).await,
        false => fs.hard_link(source, at).await,
    };
    match make(target).await {
        Err(error) if failed_with!(error, AlreadyExists) && args.force => {}
        made => return made,
    }
    if !args.symbolic {
        let existing = fs.attributes(At::from(target).itself()).await?;
        // If both paths already name the same file, there is nothing to do.
        if existing.id == fs.attributes(At::from(source).itself()).await?.id {
            return Ok(existing);
        }
    }
    let temporary = remote_temporary_path_beside(target);
    make(&temporary).await?;
    rename_over_or_discard(fs, &temporary, target).await
}

fn explain_refusal(error: Error) -> anyhow::Error {
    exit::advise!(error,
        IsADirectory | HoldsVolume => "a directory can't have hard links; -s makes a symbolic link to it",
        CrossesVolumes => "-s makes a symbolic link, which can point into another volume",
    )
}
