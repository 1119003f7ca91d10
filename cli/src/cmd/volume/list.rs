//! `gfs volume list`

use anyhow::Result;
use gfs_client::fs::Volume;
use gfs_proto::pb::VolumeOverview;
use gfs_proto::text::{escape_controls, shell_quote};

use crate::args::VolumeList;
use crate::cmd::cluster::volumes::describe_health;
use crate::connection::session::Session;
use crate::output::json::{json_structs, unless_empty};
use crate::output::{print_json, print_line};

const UNLISTED: &str = "unlisted";

struct Row<'a> {
    volume: &'a Volume,
    state: &'static str,
    /// What the root group's leader knows about the volume.
    seen: Option<&'a VolumeOverview>,
}

pub(super) async fn run(session: &Session, _: &VolumeList) -> Result<()> {
    let admin = session.fs.admin();
    let (listed, unlisted, overview) =
        tokio::try_join!(admin.volumes(), admin.unlisted_volumes(), admin.overview())?;
    let seen = |number| overview.volumes.iter().find(|seen| seen.number == number);
    let listed =
        listed.iter().map(|volume| Row { volume, state: volume.state.name(), seen: seen(volume.number) });
    let rows: Vec<Row<'_>> =
        listed.chain(unlisted.iter().map(|volume| Row { volume, state: UNLISTED, seen: None })).collect();
    if session.json {
        return rows.iter().try_for_each(|row| print_json(&VolumeJson::new(row)));
    }
    if rows.is_empty() {
        return print_line("the cluster has no volumes: `gfs master create --volume PATH` makes one");
    }
    let width = rows.iter().map(|row| row.path().chars().count()).fold("volume".len(), usize::max);
    print_line(&format!(
        "{:<width$} number {:<8} {:>10} {:>10}  masters",
        "volume", "state", "files", "chunks"
    ))?;
    rows.iter().try_for_each(|row| print_line(&row.as_text(width)))
}

json_structs! {
    struct VolumeJson<'a> from (row: &'a Row<'_>) {
        path: &'a str = &row.volume.path,
        number: u32 = row.volume.number,
        state: &'a str = row.state,
        cluster: String = row.volume.cluster.to_string(),
        masters: &'a [String] = &row.volume.masters,
        color: Option<&'static str> = row.seen.map(|seen| seen.color().name()),
        leader: Option<&'a str> = row.seen.and_then(|seen| unless_empty(&seen.leader)),
        silent_ms: Option<u64> = row.seen.and_then(|seen| seen.silent_ms),
        spare_masters: Option<u32> = row.seen.and_then(|seen| seen.spare_masters),
        version: Option<u32> = row.figures().map(|seen| seen.version),
        files: Option<u64> = row.figures().map(|seen| seen.files),
        directories: Option<u64> = row.figures().map(|seen| seen.directories),
        chunks: Option<u64> = row.figures().map(|seen| seen.chunks),
        backup_at_ms: Option<u64> = row.figures().and_then(|seen| seen.backup_at_ms),
    }
}

impl Row<'_> {
    fn path(&self) -> String {
        escape_controls(&self.volume.path)
    }

    /// The figures of the volume's last answer, if it has given one to this leader.
    fn figures(&self) -> Option<&VolumeOverview> {
        self.seen.filter(|seen| seen.silent_ms.is_some())
    }

    fn as_text(&self, width: usize) -> String {
        let count = |count: fn(&VolumeOverview) -> u64| {
            self.figures().map_or_else(|| "-".to_owned(), |seen| count(seen).to_string())
        };
        let health = match self.seen {
            _ if self.state == UNLISTED => {
                format!("`gfs volume attach {}` lists it again", shell_quote(&self.volume.path))
            }
            Some(seen) => describe_health(seen),
            None => "not heard from".to_owned(),
        };
        let masters = escape_controls(&format!("{}: {health}", self.volume.masters.join(",")));
        let (files, chunks) = (count(|seen| seen.files), count(|seen| seen.chunks));
        format!(
            "{:<width$} {:>6} {:<8} {files:>10} {chunks:>10}  {masters}",
            self.path(),
            self.volume.number,
            self.state
        )
    }
}
