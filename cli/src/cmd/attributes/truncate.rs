//! `gfs truncate`

use anyhow::Result;

use crate::args::{NewLength, Truncate};
use crate::connection::reachability::servers_probe;
use crate::connection::session::Session;
use crate::exit::failed_with;
use crate::files::entry_json::print_if_json;
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns};
use crate::files::umask::{FILE_MODE, NewModes};
use crate::output::ProgressLine;

pub(crate) async fn run(session: &Session, args: &Truncate) -> Result<()> {
    let fs = &session.fs;
    let paths = expand_patterns(fs, &args.paths, PathUse::Create).await?;
    let modes = NewModes::new(fs);
    for_each_path(paths, servers_probe(fs), async |path| {
        let file = match fs.open(path).await {
            Err(error) if failed_with!(error, NotFound) && args.no_create => return Ok(()),
            Err(error) if failed_with!(error, NotFound) => {
                fs.create(path).changes(modes.for_file(FILE_MODE).await?).await?
            }
            opened => opened?,
        };
        let length = match args.size {
            NewLength::Exactly(length) => length,
            NewLength::More(_) | NewLength::Less(_) => args.size.applied_to(file.len().await?),
        };
        let _progress = ProgressLine::show(session.json, "changing the length");
        print_if_json(session, path, &file.truncate(length).await?)
    })
    .await
}
