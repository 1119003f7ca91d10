//! The arguments of `gfs chunks` and `gfs fsck`.

use clap::Args;
use gfs_client::fs::Code;

use crate::args::ClientSettings;
use crate::values::entry_setting::parse_code;

#[derive(Args, Debug)]
pub(crate) struct Chunks {
    /// The file
    pub(crate) path: String,
    /// Read all live replicas of each chunk and compare them. Exit code 6: a replica is damaged, or replicas
    /// differ; 5: a replica can't be read
    #[arg(long)]
    pub(crate) verify: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const FSCK_HELP: &str = "\
Lists every chunk that lacks a good replica, with the state of each replica. Asks the masters and reads no \
data: `gfs chunks --verify` does. Files in the trash are not checked.

Exit codes: 0 if every chunk has all its replicas, also while some are moved to another rack; 5 if some replicas are missing, which heals without help or \
when their servers come back; 6 if a replica is damaged, or a chunk is lost or needs a decision. A metadata volume that is unavailable or unlisted also gives 5.

A chunk needs a decision if all its replicas may have lost data in a power cut that hit every server at once \
(durability `replicated`). It can't be read until you choose the replica to keep with --accept. Data that this \
replica has lost is then lost for good. The version in HANDLE@VERSION makes sure that the chunk has not changed \
since fsck showed it.

If the masters' directories were put back from an older copy, chunks stored since then belong to no file any more. They are kept until you delete them with --release-orphans.

Examples:
  gfs fsck /docs
  gfs fsck --code 4+2 /archive
  gfs fsck --accept c5@v8 --from s2";

#[derive(Args, Debug)]
#[command(after_help = FSCK_HELP)]
pub(crate) struct Fsck {
    /// Directory or file to check
    #[arg(default_value = "/", conflicts_with = "accept")]
    pub(crate) path: String,
    /// Accept a partial replica as the content of this chunk, given by handle and version as fsck shows them
    #[arg(long, value_name = "HANDLE@VERSION", value_parser = parse_handle_and_version, requires = "from")]
    pub(crate) accept: Option<(u64, u64)>,
    /// The server whose replica to accept. Data that only other replicas have is lost for good
    #[arg(long, value_name = "SERVER", value_parser = parse_server, requires = "accept")]
    pub(crate) from: Option<u64>,
    /// Servers that have a replica, but don't answer and won't come back
    #[arg(long, value_name = "SERVER,..", value_delimiter = ',', value_parser = parse_server, requires = "accept")]
    pub(crate) given_up: Vec<u64>,
    /// List orphans: chunks that the masters don't know, because their state was restored from an older copy
    #[arg(long, conflicts_with_all = ["path", "accept"])]
    pub(crate) orphans: bool,
    /// Delete all chunks that --orphans lists
    #[arg(long, conflicts_with_all = ["path", "accept", "orphans"])]
    pub(crate) release_orphans: bool,
    /// Delete them although a directory has an object lock: they may be all that is left of locked files
    #[arg(long, requires = "release_orphans")]
    pub(crate) even_locked: bool,
    /// Instead of checking, show what this erasure code would save. Changes nothing
    #[arg(long, value_name = "K+M", value_parser = parse_code, conflicts_with_all = ["accept", "orphans", "release_orphans"])]
    pub(crate) code: Option<Code>,
    /// No progress line
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Reads `c5@v8`.
fn parse_handle_and_version(text: &str) -> Result<(u64, u64), String> {
    let parse = || {
        let (handle, version) = text.split_once('@')?;
        Some((handle.strip_prefix('c')?.parse().ok()?, version.strip_prefix('v')?.parse().ok()?))
    };
    parse().ok_or_else(|| format!("{text:?} is not a chunk: write c5@v8, as `gfs fsck` shows it"))
}

/// Reads `s2`.
pub(crate) fn parse_server(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix(['s', 'S']).unwrap_or(text);
    number.parse().map_err(|_| format!("{text:?} is not a server: write s2 or 2"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_chunks_and_servers_can_be_parsed() {
        assert_eq!(parse_handle_and_version("c5@v8"), Ok((5, 8)));
        for bad in ["c5", "5@8", "c5@8", "c@v1", "s5@v8", "c5@v8x", "c5@v8@v9"] {
            assert!(parse_handle_and_version(bad).is_err(), "{bad}");
        }
        assert_eq!((parse_server("s2"), parse_server("2")), (Ok(2), Ok(2)));
        assert_eq!(parse_server("S2"), Ok(2));
        assert!(parse_server("c2").is_err());
    }
}
