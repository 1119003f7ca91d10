//! The arguments of `gfs undelete` and `gfs trash`.

use clap::{Args, Subcommand};
use gfs_client::fs::VersionId;

use super::ClientSettings;
use super::versions::parse_version_id;
use crate::values::date::{TimeArgument, parse_date};

const UNDELETE_HELP: &str = "\
If several files or directories were deleted from PATH, the last one is restored. --id selects another one; \
`gfs trash list PATH` shows the ids.
A directory comes back as it was just before its removal, also if a mount or an S3 client has removed it file by file.

A directory that still exists gets back all files that were deleted below it. --since limits that, and --dry-run lists \
them. Journals and lock files are skipped, because programs would act on them: name one to restore it.

In a directory with versions, --id also takes what `gfs ls --versions PATH` shows: that file becomes the current one, and a \
delete marker is removed.

Examples:
  gfs undelete /docs/report.pdf
  gfs undelete /bucket/photos
  gfs undelete /docs --to /docs-restored
  gfs undelete /docs --since 2h --dry-run
  gfs undelete /docs --as-of '2026-12-31 08:00' --to /docs-before";

#[derive(Args, Debug)]
#[command(after_help = UNDELETE_HELP)]
pub(crate) struct Undelete {
    /// Path of the file or directory before it was deleted
    pub(crate) path: String,
    /// Restore to this path instead; it must not exist
    #[arg(long, value_name = "PATH")]
    pub(crate) to: Option<String>,
    /// Restore what has this id, as `gfs trash list` or `gfs ls --versions` shows it
    #[arg(long, value_name = "ID", value_parser = parse_version_id)]
    pub(crate) id: Option<VersionId>,
    /// Restore all that was deleted below PATH from this time on, such as 2h or '2026-12-31 08:00' (UTC)
    #[arg(long, value_name = "TIME", value_parser = parse_date, conflicts_with = "id")]
    pub(crate) since: Option<TimeArgument>,
    /// Copy a directory with versions to --to, as it was at this time
    #[arg(long, value_name = "TIME", value_parser = parse_date, requires = "to", conflicts_with_all = ["id", "since"])]
    pub(crate) as_of: Option<TimeArgument>,
    /// Only list what would be restored
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Trash {
    /// List deleted files and directories that can be restored, soonest expiry first
    List(TrashList),
    /// Delete files and directories in the trash for good
    Empty(TrashEmpty),
}

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  gfs trash list /docs")]
pub(crate) struct TrashList {
    /// Only entries that were deleted from this path or below it
    #[arg(default_value = "/")]
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  gfs trash empty\n  gfs trash empty /docs/report.pdf --id e12")]
pub(crate) struct TrashEmpty {
    /// Only entries that were deleted from this path or below it
    #[arg(default_value = "/")]
    pub(crate) path: String,
    /// Only the entry with this id, as `gfs trash list` shows it
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    pub(crate) id: Option<u64>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Reads the id of an entry, as `gfs trash list` and `gfs stat` print it.
pub(super) fn parse_id(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix('e').unwrap_or(text);
    number.parse().map_err(|_| format!("{text:?} is not an id: write e12 or 12"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_ids_can_be_parsed() {
        assert_eq!((parse_id("e12"), parse_id("12")), (Ok(12), Ok(12)));
        assert!(parse_id("s12").is_err() && parse_id("e").is_err() && parse_id("-1").is_err());
    }
}
