//! The arguments of `gfs share`.

use clap::{Args, Subcommand};

use super::ClientSettings;

#[derive(Subcommand, Debug)]
pub(crate) enum Share {
    /// List share links
    List(ShareList),
    /// Revoke share links for good
    Revoke(ShareRevoke),
}

const LIST_HELP: &str = "\
Administrators see all links. Other users see those that they have made, and those to their files. The web UI makes links; \
their addresses can't be shown again, because the cluster keeps only their hashes.";

#[derive(Args, Debug)]
#[command(after_help = LIST_HELP)]
pub(crate) struct ShareList {
    /// Only the links to this file, or to the files below this directory
    #[arg(default_value = "/")]
    pub(crate) path: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct ShareRevoke {
    /// Ids of the links, as `gfs share list` shows them, or their URLs
    #[arg(required = true)]
    pub(crate) ids: Vec<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
