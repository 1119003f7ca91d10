//! The arguments of `gfs access export` and `gfs access apply`.

use std::path::PathBuf;

use clap::Args;

use super::ClientSettings;

const EXPORT_HELP: &str = "\
The file is TOML: see docs/run/access-file.md. It has no tokens, no root key, and no users that gfs has made for itself.

Examples:
  gfs access export
  gfs access export --secrets --output access.toml";

#[derive(Args, Debug)]
#[command(after_help = EXPORT_HELP)]
pub(crate) struct AccessExport {
    /// Include the secrets of the keys
    #[arg(long)]
    pub(crate) secrets: bool,
    /// Write or replace this file instead of printing; only you can read it
    #[arg(long, short = 'o', value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// The directory whose subdirectories are the buckets, as for `gfs gateway`
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) root: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const APPLY_HELP: &str = "\
The file is TOML: see docs/run/access-file.md. It is checked as a whole before the first change. What it leaves out stays as it \
is. After an interruption, run the command again. A new user has no token until `gfs user add NAME --replace` prints one.

Examples:
  gfs access apply access.toml --dry-run
  gfs access apply access.toml --prune";

#[derive(Args, Debug)]
#[command(after_help = APPLY_HELP)]
pub(crate) struct AccessApply {
    /// The access file, of at most 16 MiB. With -, read the standard input
    pub(crate) file: PathBuf,
    /// Print the changes, and make none
    #[arg(long, short = 'n')]
    pub(crate) dry_run: bool,
    /// Also remove the users, keys and settings that the file leaves out; never a bucket or a file
    #[arg(long)]
    pub(crate) prune: bool,
    /// The directory whose subdirectories are the buckets, as for `gfs gateway`
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) root: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
