//! `gfs mkdir`

use anyhow::Result;
use gfs_client::fs::Attributes;

use crate::args::Mkdir;
use crate::connection::reachability::leader_probe;
use crate::connection::session::Session;
use crate::files::for_each_path::{REQUESTS_AT_A_TIME, for_each_path_concurrently};
use crate::files::patterns::literal_paths;
use crate::files::umask::NewModes;
use crate::output::results::FileResult;

pub(crate) async fn run(session: &Session, args: &Mkdir) -> Result<()> {
    let fs = &session.fs;
    let modes = NewModes::new(fs);
    for_each_path_concurrently(
        literal_paths(&args.paths),
        REQUESTS_AT_A_TIME,
        leader_probe(fs),
        async |path| make(&modes, args, path).await,
        |path, entry| session.print(&FileResult::Created { path, id: entry.id.raw() }, String::new),
    )
    .await
}

pub(crate) async fn make(modes: &NewModes, args: &Mkdir, path: &str) -> Result<Attributes> {
    match args.parents {
        true => Ok(modes.create_directory_and_parents(path).await?),
        false => Ok(modes.create_directory(path).await?),
    }
}
