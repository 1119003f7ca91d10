//! `gfs restore` with the backup of a volume: the root group has to accept the new master.

use std::collections::BTreeSet;
use std::io::{self, Cursor, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use gfs_master::raft;
use gfs_proto::Environment;
use gfs_proto::path::FilePath;
use gfs_proto::text::{escape_controls, shell_quote};

use crate::args::{Restore, TopSettings};
use crate::config::invitation;
use crate::exit::{self, error_with_advice, usage_error};
use crate::output::results::ClusterResult;
use crate::output::{ProgressLine, print_value};
use crate::values::address;
use crate::values::date::show_date_from_ms;

/// How many bytes of a backup are read to learn which volume it belongs to. Enough for the longest path.
const HEAD_BYTES: u64 = 1 << 20;

pub(super) const PROGRESS_TEXT: &str = "{bytes} of the backup read";

type Source = Box<dyn Read + Send>;

#[derive(Clone, Copy)]
pub(super) struct NewMaster<'a> {
    pub(super) data: &'a Path,
    pub(super) listen: &'a str,
}

/// The volume that a backup is of, and the backup from its start.
pub(super) fn peek_volume(mut source: Source) -> Result<(Option<FilePath>, Source)> {
    let mut head = Vec::new();
    source
        .by_ref()
        .take(HEAD_BYTES)
        .read_to_end(&mut head)
        .map_err(|error| raft::backup_read_error(&error))?;
    // The restore itself says what is wrong with a damaged backup.
    let volume = raft::volume_of_backup(head.as_slice()).unwrap_or_default();
    Ok((volume, Box::new(Cursor::new(head).chain(source))))
}

pub(super) async fn restore(
    top: &TopSettings,
    args: &Restore,
    NewMaster { data, listen }: NewMaster<'_>,
    path: &str,
    source: Source,
) -> Result<()> {
    if args.closed {
        return Err(usage_error(format!(
            "this is the backup of the volume {path}, and a volume always uses the security settings of its cluster: leave out --secured"
        )));
    }
    if args.file == Path::new("-") && args.invited.as_deref() == Some(Path::new(invitation::ASK)) {
        return Err(usage_error("the backup already uses the standard input: give --invited a file"));
    }
    let invited = invitation::source(args.invited.as_deref(), &[data.to_owned()])?;
    let given =
        [&args.masters, &top.masters].into_iter().find(|list| list.iter().any(|one| !one.trim().is_empty()));
    let root_masters = match given {
        Some(masters) => address::parse_list("--masters", masters)?,
        None => invitation::masters(&invited, &[])?,
    };
    let (environment, before) = (Environment::real(), entries_of(data).unwrap_or_default());
    let progress = ProgressLine::show(args.json || top.json, PROGRESS_TEXT);
    let source = progress.count_reads(source);
    let founded =
        raft::restore_with_access(source, data, listen, raft::RestoredAccess::AsInBackup, &environment)
            .await?;
    drop(progress);
    let volume = founded
        .volume
        .as_ref()
        .context("the backup is damaged: it is marked as the backup of a volume, but contains no volume")?;
    let announced =
        gfs_master::announce_restored_volume(data, listen, volume, &root_masters, &invited, &environment)
            .await;
    if let Err(error) = announced {
        // The same command must work again, and it needs an empty directory.
        remove_new_entries(data, &before)
            .with_context(|| format!("{error}; can't empty {}", data.display()))?;
        let error = anyhow::Error::from(error);
        let what =
            format!("the backup of {path} is intact, but was not restored: {}", exit::message_of(&error));
        let step = "check that the cluster's main masters (the root group) run at the addresses in --masters; a secured cluster also \
                    needs --invited with the invitation that `gfs invite master` prints";
        return Err(error_with_advice(exit::code_of(&error), what, step));
    }
    let value = ClusterResult::VolumeRestored {
        cluster: founded.cluster.to_string(),
        master: founded.master.raw(),
        date_ms: founded.date.raw(),
        volume: path,
    };
    print_value(args.json || top.json, &value, || {
        let path = escape_controls(&shell_quote(path));
        format!(
            "restored: volume {path}, as it was at {}\nstart its first master: gfs master --data {} --listen {listen}\n\
             then the others, with empty directories and --volume {path}",
            show_date_from_ms(founded.date.raw()),
            shell_quote(&data.display().to_string()),
        )
    })
}

fn entries_of(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

fn remove_new_entries(directory: &Path, before: &BTreeSet<PathBuf>) -> io::Result<()> {
    entries_of(directory)?.difference(before).try_for_each(|entry| match entry.is_dir() {
        true => std::fs::remove_dir_all(entry),
        false => std::fs::remove_file(entry),
    })
}
