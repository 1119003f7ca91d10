//! The arguments of `gfs mkdir`, `mv`, `ln`, `rm` and `snapshot`.

use clap::{ArgGroup, Args};
use gfs_client::fs::VersionId;

use super::ClientSettings;
use super::versions::parse_version_id;

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  gfs mv /photos /archive/photos-2024\n  gfs mv /a /b /archive/")]
pub(crate) struct Mv {
    /// Files or directories to move; then the new path, or a directory to move them into
    #[arg(required = true, num_args = 1.., value_names = ["SOURCE", "TARGET"])]
    pub(crate) paths: Vec<String>,
    /// Replace a file that exists (the old one goes to the trash)
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  gfs snapshot /photos /photos-before-cleanup\n\n\
A large directory is copied in the background, as it was when the copy began. Clients go on changing it meanwhile.")]
pub(crate) struct Snapshot {
    /// File or directory to copy
    pub(crate) source: String,
    /// Path of the copy; it must not exist
    pub(crate) target: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  gfs mkdir -p /a/b/c")]
pub(crate) struct Mkdir {
    /// Directories to make
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Make missing parents, too; a directory that exists is no error
    #[arg(short, long)]
    pub(crate) parents: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const RM_HELP: &str = "\
In a directory with versions, a removed file stays as an old version. --id and --all-versions move versions to the trash; they \
take no patterns.

Examples:
  gfs rm /docs/report.pdf --id e12           if that is the latest version, the next one takes its place
  gfs rm -r --all-versions /docs/drafts";

#[derive(Args, Debug)]
#[command(after_help = RM_HELP, group = ArgGroup::new("versions"))]
pub(crate) struct Rm {
    /// Files or directories to remove
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Include directories with their contents
    #[arg(short, short_alias = 'R', long)]
    pub(crate) recursive: bool,
    /// A missing path is no error
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Remove only this version or delete marker, as `gfs ls --versions` shows it
    #[arg(long, value_name = "ID", value_parser = parse_version_id, group = "versions", conflicts_with = "recursive")]
    pub(crate) id: Option<VersionId>,
    /// Remove all versions and delete markers, too
    #[arg(long, group = "versions")]
    pub(crate) all_versions: bool,
    /// For administrators: remove versions in spite of a governance retention
    #[arg(long, requires = "versions")]
    pub(crate) bypass_governance: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const LN_HELP: &str = "\
A hard link is another name of a file: the file is kept until its last name is removed. A symbolic link holds a path, \
which need not exist, and can be relative to the directory of the link.

Examples:
  gfs ln /data/report.pdf /inbox/            /inbox/report.pdf is the same file
  gfs ln -sfn 2026-12 /data/current          /data/current leads to /data/2026-12 from now on";

#[derive(Args, Debug)]
#[command(after_help = LN_HELP)]
pub(crate) struct Ln {
    /// Files to link to; then the path of the link, or a directory for the links
    #[arg(required = true, num_args = 1.., value_names = ["FILE", "LINK"])]
    pub(crate) paths: Vec<String>,
    /// Make symbolic links
    #[arg(short, long)]
    pub(crate) symbolic: bool,
    /// Replace a file or link that exists (it goes to the trash)
    #[arg(short, long)]
    pub(crate) force: bool,
    /// If LINK is a symbolic link to a directory: replace it, instead of making a link in the directory
    #[arg(short, long)]
    pub(crate) no_dereference: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
