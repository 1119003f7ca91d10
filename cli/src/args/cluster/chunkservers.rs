//! The arguments of `gfs server`, `gfs ok-to-stop` and `gfs df`.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::fsck::parse_server;
use crate::args::{ClientSettings, Plain};
use crate::values::units::parse_duration;

#[derive(Subcommand, Debug)]
pub(crate) enum Server {
    /// List the chunkservers and the progress of drains
    List(Plain),
    /// Move all replicas off a chunkserver, so that it can be removed
    #[command(visible_alias = "decommission")]
    Drain(ServerDrain),
    /// For a set time, don't replace the replicas of a chunkserver that is down
    Maintenance(ServerMaintenance),
    /// Remove a lost chunkserver from all lists
    Forget(ClusterForget),
    /// Refuse the key of a chunkserver for good, for example after a theft
    Revoke(ServerRevoke),
}

const REVOKE_HELP: &str = "\
The server can't take part any more, and the others replace its replicas when it counts as lost. Earlier invitations \
for chunkservers are revoked too; with a new one the server can come back. Revoke a server before you forget it.

Example:
  gfs server revoke s5";

#[derive(Args, Debug)]
#[command(after_help = REVOKE_HELP)]
pub(crate) struct ServerRevoke {
    /// The server, as `gfs server list` shows it
    #[arg(value_parser = parse_server)]
    pub(crate) server: u64,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const DRAIN_HELP: &str = "\
The other chunkservers copy what the server has. Meanwhile it keeps its replicas, and gets no new ones. The \
command shows how many chunks are left, and ends when the server can be removed. The drain goes on if the command \
is interrupted, and after restarts of any server; run the command again to follow it.

If the other chunkservers are too few for the replicas that files want, nothing is started.

Examples:
  gfs server drain s4
  gfs server drain s4 --cancel";

#[derive(Args, Debug)]
#[command(after_help = DRAIN_HELP)]
pub(crate) struct ServerDrain {
    /// The server, as `gfs server list` shows it
    #[arg(value_parser = parse_server)]
    pub(crate) server: u64,
    /// Don't wait until the server is drained
    #[arg(long, conflicts_with = "cancel")]
    pub(crate) no_wait: bool,
    /// End the drain: the server gets new replicas again
    #[arg(long)]
    pub(crate) cancel: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const MAINTENANCE_HELP: &str = "\
When a chunkserver stops responding, the others replace its replicas after 10 s. During its maintenance they don't, so \
that nothing is copied if it comes back in time. Chunks that are written meanwhile get all their replicas elsewhere.

Examples:
  gfs server maintenance s4 2h
  gfs server maintenance --rack host2 2h
  gfs server maintenance s4 --end";

#[derive(Args, Debug)]
#[command(after_help = MAINTENANCE_HELP)]
pub(crate) struct ServerMaintenance {
    /// The server, as `gfs server list` shows it
    server: String,
    /// SERVER is the name of a rack: take all its chunkservers
    #[arg(long)]
    rack: bool,
    /// How long, from now on: at most 30d
    #[arg(value_name = "TIME", value_parser = parse_duration, default_value = "30min")]
    pub(crate) time: Duration,
    /// End the maintenance
    #[arg(long, conflicts_with = "time")]
    pub(crate) end: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

pub(crate) enum MaintenanceTarget<'a> {
    Server(u64),
    Rack(&'a str),
}

impl ServerMaintenance {
    pub(crate) fn target(&self) -> Result<MaintenanceTarget<'_>, String> {
        if self.rack {
            return Ok(MaintenanceTarget::Rack(&self.server));
        }
        parse_server(&self.server)
            .map(MaintenanceTarget::Server)
            .map_err(|why| format!("{why}; if you mean a rack, add --rack"))
    }
}

const STOP_HELP: &str = "\
Prints yes, or the files that could not be read or would have fewer replicas than they want. For a short stop, \
--enough 1 asks only whether all files can still be read.

Exit codes: 0 if the answer is yes, 5 if it is no, or if a metadata volume does not respond.

Examples:
  gfs ok-to-stop s4 --enough 2               before a restart, as in a rolling upgrade
  gfs ok-to-stop s4 s5";

#[derive(Args, Debug)]
#[command(after_help = STOP_HELP)]
pub(crate) struct OkToStop {
    /// The servers to stop at the same time, as `gfs server list` shows them
    #[arg(required_unless_present = "rack", value_name = "SERVER", value_parser = parse_server)]
    pub(crate) servers: Vec<u64>,
    /// Stop all chunkservers of this rack
    #[arg(long, value_name = "NAME", conflicts_with = "servers")]
    pub(crate) rack: Option<String>,
    /// Replicas that each chunk needs while the servers are stopped [default: as many as its file wants]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) enough: Option<u32>,
    /// Ask about stopping them one at a time instead. Masters before 0.13.0 ignore this
    #[arg(long)]
    pub(crate) each: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const FORGET_HELP: &str = "\
`gfs server list` shows every chunkserver until it is forgotten. Forget one that won't come back: its replicas are no
longer waited for. If it does come back, it is listed again under its old id, with the data that it has.

A server that is alive is not forgotten, nor one that may have the last replica of a chunk. With --give-up such chunks are
lost.

Example:
  gfs server forget s5";

#[derive(Args, Debug)]
#[command(after_help = FORGET_HELP)]
pub(crate) struct ClusterForget {
    /// The server, as `gfs server list` shows it
    #[arg(value_parser = parse_server)]
    pub(crate) server: u64,
    /// Forget the server even if it has the last replica of some chunks
    #[arg(long)]
    pub(crate) give_up: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const DF_HELP: &str = "\
`reserved` is free space that chunks never use: each chunkserver keeps 512 MiB on each disk free for its own log and
tables, and most filesystems reserve some percent for the administrator. used + free + reserved = size.";

#[derive(Args, Debug)]
#[command(after_help = DF_HELP)]
pub(crate) struct Df {
    /// Instead, name the directories whose quotas have refused a change within an hour, and are nearly used up
    #[arg(long)]
    pub(crate) quotas: bool,
    /// Show only the totals of erasure coding, which the JSON otherwise lacks
    #[arg(long, conflicts_with = "quotas")]
    pub(crate) coding: bool,
    /// Show only what the used space holds, which the JSON otherwise lacks
    #[arg(long, conflicts_with_all = ["quotas", "coding"])]
    pub(crate) usage: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
