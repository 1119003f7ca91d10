//! The arguments of `gfs mv` and `gfs snapshot`.

use clap::Args;

use super::ClientSettings;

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
Nothing in a large directory can be renamed, added or removed while it is copied. Give a longer --timeout for very large \
ones.")]
pub(crate) struct Snapshot {
    /// File or directory to copy
    pub(crate) source: String,
    /// Path of the copy; it must not exist
    pub(crate) target: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
