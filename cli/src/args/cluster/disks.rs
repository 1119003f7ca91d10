//! The arguments of `gfs disk` and `gfs scrub`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::fsck::parse_server;
use crate::args::ClientSettings;

#[derive(Subcommand, Debug)]
pub(crate) enum Disk {
    /// List the disks with their state, space, latency, errors and last scrub
    List(DiskList),
    /// Move all replicas off a disk, so that it can be removed
    Drain(DiskDrain),
    /// Let a drained or failing disk get new replicas again
    Undrain(DiskUndrain),
}

const LIST_HELP: &str = "\
`read` and `sync` are recent averages of the disk's latency. `io-err` counts failed file operations, and `crc-err` blocks \
that did not match their checksums. `damaged` counts the replicas that have such blocks now.

States:
  ok        works, and gets new replicas
  draining  is emptied, after `gfs disk drain`
  drained   is empty, and can be removed
  failing   has had too many errors, and is emptied
  hanging   completes no I/O, but may answer again
  failed    is not used until its server restarts
  silent    its server sends no heartbeats; the numbers are the last known ones

Examples:
  gfs disk list
  gfs disk list s4 --json";

#[derive(Args, Debug)]
#[command(after_help = LIST_HELP)]
pub(crate) struct DiskList {
    /// Only the disks of this server
    #[arg(value_parser = parse_server)]
    pub(crate) server: Option<u64>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// One disk of the cluster.
#[derive(Args, Debug)]
pub(crate) struct NamedDisk {
    /// The server, as `gfs disk list` shows it
    #[arg(value_parser = parse_server)]
    pub(crate) server: u64,
    /// The disk's directory, as `gfs disk list` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) directory: String,
}

const DRAIN_HELP: &str = "\
The replicas move to the server's other disks, or else to other servers, and the disk gets no new ones. The command shows \
how many chunks are left, and ends when the disk can be removed. The drain goes on if the command is interrupted, and after \
restarts of any server; run the command again to follow it. `gfs disk undrain` ends it.

If nothing can take the replicas, nothing is started.

Example:
  gfs disk drain s4 /disk2/gfs";

#[derive(Args, Debug)]
#[command(after_help = DRAIN_HELP)]
pub(crate) struct DiskDrain {
    #[command(flatten)]
    pub(crate) disk: NamedDisk,
    /// Don't wait until the disk is drained
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const UNDRAIN_HELP: &str = "\
Ends a drain. A failing disk is trusted again, until it has had as many new errors: do that after you have repaired the cause, \
such as a cable or the owner of its files.

Example:
  gfs disk undrain s4 /disk2/gfs";

#[derive(Args, Debug)]
#[command(after_help = UNDRAIN_HELP)]
pub(crate) struct DiskUndrain {
    #[command(flatten)]
    pub(crate) disk: NamedDisk,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const SCRUB_HELP: &str = "\
Chunkservers verify every disk by themselves within their --scrub-period. This command begins a pass now, which runs at full \
speed while clients leave the disk alone. It shows the progress, and at the end what was found. The pass goes on if the command \
is interrupted; run the command again to follow it. Damaged blocks are repaired from other replicas.

Exit codes: 0 if all these disks were verified, whatever was found; 5 if one was not, because it has failed, or its server is \
not responding or too old. `gfs fsck` says whether damage is left.

Examples:
  gfs scrub                     all disks of the cluster
  gfs scrub s4 /disk2/gfs
  gfs scrub s4 --no-wait
  gfs scrub --status";

#[derive(Args, Debug)]
#[command(after_help = SCRUB_HELP)]
pub(crate) struct Scrub {
    /// Only the disks of this server
    #[arg(value_parser = parse_server)]
    pub(crate) server: Option<u64>,
    /// Only the disk with this directory, as `gfs disk list` shows it
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) directory: Option<String>,
    /// Don't wait until the pass has ended
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Begin nothing: show the running and the last pass of each disk
    #[arg(long, conflicts_with = "no_wait")]
    pub(crate) status: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
