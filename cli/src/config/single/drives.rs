//! The drives of `gfs single`: their paths, written as for MinIO, and the redundancy that their number allows.

use std::path::{Path, PathBuf};

use anyhow::Result;
use gfs_proto::coding::Code;

use crate::exit::usage_error;
use crate::values::local_path;

/// Each drive has a process and a port. A machine with more drives should run ordinary servers.
pub(crate) const DRIVES_MAX: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Redundancy {
    /// This many drives, from the first on, have a master.
    pub(crate) masters: usize,
    pub(crate) replication: u32,
    pub(crate) code: Option<Code>,
}

impl Redundancy {
    /// A third parity shard would not help, because masters and replicas survive only two losses. From seven drives
    /// on, the code leaves a drive out, so that repair need not wait for a new one.
    pub(crate) fn of(drives: usize) -> Self {
        let (masters, replication, data_shards) = match u32::try_from(drives).unwrap_or(u32::MAX) {
            ..=2 => return Self { masters: 1, replication: 1, code: None },
            3 => (3, 2, 2),
            4 => (3, 3, 2),
            drives @ 5..=6 => (5, 3, drives - 2),
            drives => (5, 3, (drives - 3).min(8)),
        };
        Self { masters, replication, code: Code::new(data_shards, replication - 1).ok() }
    }
}

/// The absolute path of each drive.
pub(super) fn resolve_drives(given: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut drives: Vec<PathBuf> = Vec::new();
    for pattern in given {
        for typed in expand_ranges(pattern)? {
            let drive = std::path::absolute(local_path::resolve_directory(&typed)?)?;
            if drives.iter().any(|other| other.starts_with(&drive) || drive.starts_with(other)) {
                return Err(usage_error(format!(
                    "{} is given twice, or overlaps another directory: give one directory for each drive",
                    drive.display()
                )));
            }
            drives.push(drive);
        }
    }
    match drives.len() {
        1 if looks_like_several_drives(&drives[0]) && !drives[0].exists() => Err(usage_error(format!(
            "{} looks like several drives, but would be one directory, without redundancy: separate drives with spaces, or write a range with three \
             dots, as in /data{{1...4}}",
            drives[0].display()
        ))),
        2 => Err(usage_error(
            "two drives are not supported, because the one that remains after a failure is not a majority: give three or more drives, or one directory on a mirror (RAID 1)",
        )),
        ..=DRIVES_MAX => Ok(drives),
        _ => Err(too_many_drives()),
    }
}

/// Whether a path is a list as for `gfs chunkserver`, or has braces that only a shell expands. Compose runs no shell.
fn looks_like_several_drives(path: &Path) -> bool {
    let text = path.to_string_lossy();
    let braces = text.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    text.contains(",/") || braces.is_some_and(|(inside, _)| inside.contains("..") || inside.contains(','))
}

fn too_many_drives() -> anyhow::Error {
    usage_error(format!(
        "`gfs single` takes at most {DRIVES_MAX} drives: for more drives, run masters and chunkservers as separate servers (docs/run/install.md)"
    ))
}

/// Expands ranges such as `{1...4}` and `{01...12}`.
pub(crate) fn expand_ranges(pattern: &Path) -> Result<Vec<PathBuf>> {
    let Some(text) = pattern.to_str() else { return Ok(vec![pattern.to_owned()]) };
    if text.is_empty() {
        return Err(usage_error("--data was given an empty path"));
    }
    if text.contains("://") {
        return Err(usage_error(
            "`gfs single` uses only the drives of this machine, so a drive can't be a URL: write `single --data /data`, and add servers later \
             (docs/run/single.md)",
        ));
    }
    let invalid = || {
        usage_error(format!("{text}: write a range of drives with ascending numbers, as in /data{{1...4}}"))
    };
    let (mut paths, mut rest) = (vec![String::new()], text);
    while let Some((before, after)) = rest.split_once("...") {
        let (prefix, first) = before.rsplit_once('{').ok_or_else(invalid)?;
        let (last, suffix) = after.split_once('}').ok_or_else(invalid)?;
        let numbers = match (first.parse::<u16>(), last.parse::<u16>()) {
            (Ok(first), Ok(last)) if first <= last => first..=last,
            _ => return Err(invalid()),
        };
        if paths.len() * numbers.len() > DRIVES_MAX {
            return Err(too_many_drives());
        }
        let width = first.len().min(last.len());
        paths = paths
            .iter()
            .flat_map(|start| numbers.clone().map(move |number| format!("{start}{prefix}{number:0width$}")))
            .collect();
        rest = suffix;
    }
    Ok(paths.into_iter().map(|start| PathBuf::from(start + rest)).collect())
}
