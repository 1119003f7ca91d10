//! `gfs chmod`

use anyhow::Result;
use gfs_client::fs::{At, Changes};

use crate::args::Chmod;
use crate::cmd::attributes::recursive_change::{EntryChange, change};
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::umask::current_umask;

/// The bits that let the owner list a directory.
const OWNER_LISTS: u32 = 0o500;

pub(crate) async fn run(session: &Session, args: &Chmod) -> Result<()> {
    let fs = &session.fs;
    let umask = current_umask();
    let paths = expand_patterns(fs, &args.paths, PathUse::Change).await?;
    for_each_path(paths, leader_probe(fs), async |path| {
        change(session, At::from(path), args.recursive, |entry| {
            // Leave out symbolic links: their mode has no effect.
            let mode = args.mode.apply(entry.mode, entry.is_directory(), umask);
            let closes = entry.is_directory() && entry.mode & !mode & OWNER_LISTS != 0;
            let changes = Changes::new().mode(mode);
            (!entry.is_symlink() && mode != entry.mode).then_some(EntryChange { changes, closes })
        })
        .await
    })
    .await
}
