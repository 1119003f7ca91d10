//! `gfs rm`

use anyhow::Result;
use gfs_client::fs::{Gfs, Remove};

use crate::args::Rm;
use crate::cmd::versions;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::exit::{self, failed_with};
use crate::files::for_each_path::{REQUESTS_AT_A_TIME, for_each_path_concurrently};
use crate::files::patterns::{PathUse, expand_patterns};
use crate::output::results::FileResult;

pub(crate) async fn run(session: &Session, args: &Rm) -> Result<()> {
    if args.id.is_some() || args.all_versions {
        return versions::remove::run(session, args).await;
    }
    let fs = &session.fs;
    let mut paths = expand_patterns(fs, &args.paths, PathUse::Change).await?;
    if args.force {
        paths.retain(|path| !path.as_ref().is_err_and(|error| exit::code_of(error) == exit::NOT_FOUND));
    }
    for_each_path_concurrently(
        paths,
        REQUESTS_AT_A_TIME,
        leader_probe(fs),
        async |path| match removal(fs, args, path).await {
            Ok(()) => Ok(true),
            Err(error) if failed_with!(error, NotFound) && args.force => Ok(false),
            Err(error) => Err(error.into()),
        },
        |path, removed| session.print(&FileResult::Removed { path, removed }, String::new),
    )
    .await
}

pub(crate) fn removal(fs: &Gfs, args: &Rm, path: &str) -> Remove {
    if args.recursive { fs.remove(path).recursive() } else { fs.remove(path) }
}
