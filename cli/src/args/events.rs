//! The arguments of `gfs watch` and `gfs webhook`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::args::{ClientSettings, Plain};
use crate::values::units::parse_number;

const WATCH_HELP: &str = "\
Prints each change below the directory when it is committed, in order, through whichever program it is made: created, written, \
changed, removed or moved. A user sees only the changes in directories that the user may list.

The masters keep the changes for 26 hours, so a later run can continue at a bookmark. `gap` means that changes are missing: list the \
directory then.

Examples:
  gfs watch /inbox
  gfs watch /inbox --bookmark inbox.mark --no-wait --json | ./import";

#[derive(Args, Debug)]
#[command(after_help = WATCH_HELP)]
pub(crate) struct Watch {
    /// The directory to watch, with all below it
    pub(crate) directory: String,
    /// Continue at the bookmark in this local file, and keep it up to date. The first run makes the file
    #[arg(long, value_name = "FILE", conflicts_with = "after")]
    pub(crate) bookmark: Option<PathBuf>,
    /// Continue after this bookmark. Each line of --json has one
    #[arg(long, value_name = "BOOKMARK")]
    pub(crate) after: Option<String>,
    /// End when there is no further change, instead of waiting for one
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// End after this many changes
    #[arg(long, short = 'n', value_name = "N", value_parser = parse_number::<u64>)]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Webhook {
    /// Allow an address to which buckets can send their events
    Add(WebhookAdd),
    /// List the webhooks with their buckets, waiting events and last errors
    List(Plain),
    /// Drop the one event that a receiver refuses, so that the later ones are sent
    Skip(WebhookSkip),
    /// Remove a webhook
    Remove(WebhookRemove),
}

const ADD_HELP: &str = "\
The owner of a bucket at or below the path then chooses its events with an S3 client. Gateways post them in MinIO's format, in \
order, until the receiver answers with a status of 2xx.

Examples:
  gfs webhook add thumbs https://app.example.org/hook --for /photos --auth-file token.txt
  mc event add gfs/photos arn:minio:sqs::thumbs:webhook --event put,delete --suffix .jpg";

#[derive(Args, Debug)]
#[command(after_help = ADD_HELP)]
pub(crate) struct WebhookAdd {
    /// Letters, digits, - and _
    pub(crate) name: String,
    /// The address of the receiver. Other users can see arguments, so give a secret one as - on the standard input
    pub(crate) url: String,
    /// Buckets at or below this path may use the webhook
    #[arg(long = "for", value_name = "PATH")]
    pub(crate) for_path: String,
    /// Send the first line of this file as a bearer token. With a space in it, it is the whole header Authorization
    #[arg(long, value_name = "FILE")]
    pub(crate) auth_file: Option<PathBuf>,
    /// Trust the certificates in this PEM file, instead of those of the gateway's system
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Replace a webhook of this name. Its waiting events go to the new address
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct WebhookSkip {
    /// The name, as `gfs webhook list` shows it
    pub(crate) name: String,
    /// The path of the bucket whose events wait
    pub(crate) bucket: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct WebhookRemove {
    /// The name, as `gfs webhook list` shows it
    pub(crate) name: String,
    /// Also remove the rules of the buckets that use it, and drop its waiting events
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
