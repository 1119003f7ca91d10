//! `gfs access who`

use anyhow::Result;
use gfs_gateway::readers::{self, Reader, Readers, Verdict};
use gfs_gateway::settings::SettingsError;
use gfs_proto::text::escape_controls;

use crate::args::AccessWho;
use crate::connection::session::Session;
use crate::files::remote_path::normalize_path;

pub(super) async fn run(session: &Session, args: &AccessWho) -> Result<()> {
    let found = readers::of(&session.fs, &normalize_path(&args.root), &normalize_path(&args.path)).await;
    let mut found = match found {
        // The error of the cluster itself has the exit code and the advice.
        Err(SettingsError::Cluster(error)) => return Err(error.into()),
        found => found?,
    };
    let count = found.readers.len();
    found.readers.retain(|reader| args.all || reader.verdict != Verdict::No);
    session.print_unsorted(&found, || as_text(&found, count - found.readers.len()))
}

fn as_text(found: &Readers, left_out: usize) -> String {
    let width = found.readers.iter().map(|reader| reader.name.chars().count()).max().unwrap_or(0);
    let row = |Reader { kind, name, verdict, reason }: &Reader| {
        format!("{:6}  {name:width$}  {:7}  {reason}", kind.name(), verdict.name())
    };
    let verb = if found.is_directory { "list" } else { "read" };
    let mut lines = vec![format!("Who can {verb} {}:", found.path)];
    lines.extend(found.readers.iter().map(row));
    lines.extend((left_out > 0).then(|| format!("Not listed: {left_out} who can't read. --all says why.")));
    lines.extend(found.notes.iter().cloned());
    lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
}
