//! The arguments of `gfs dev`.

use std::path::PathBuf;

use clap::Args;

use crate::values::units::parse_bytes;

const DEV_HELP: &str = "\
If you start it again with the same --dir, the cluster has the same data, ports and number of servers.
With one or two chunkservers, a new cluster stores one or two replicas of each file.
DIR/cluster.json lists the masters and all processes; it is written when all of them are up.
DIR/logs/ holds one log per process. DIR/s3.json holds the key for S3.
The link to the web UI works once; `gfs ui` makes another one.

Example:
  gfs dev --dir ./gfs-dev --chunkservers 5 &
  gfs --masters 127.0.0.1:7000 cluster status";

#[derive(Args, Debug)]
#[command(after_help = DEV_HELP)]
pub(crate) struct Dev {
    /// Directory for the data and logs of all servers
    #[arg(long, value_name = "DIR", default_value = "gfs-dev")]
    pub(crate) dir: PathBuf,
    /// Number of masters: 1, or 3 or 5 for high availability [default: 3]
    #[arg(long, value_name = "N")]
    pub(crate) masters: Option<u16>,
    /// Number of shadow masters [default: 1]
    #[arg(long, value_name = "N")]
    pub(crate) shadows: Option<u16>,
    /// Number of chunkservers [default: 4]
    #[arg(long, value_name = "N")]
    pub(crate) chunkservers: Option<u16>,
    /// Number of metadata volumes, /vol1 and so on, each with as many masters as the root group [default: 0]
    #[arg(long, value_name = "N")]
    pub(crate) volumes: Option<u16>,
    /// First port; the servers use this one and the next ones [default: 7000]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Size of a chunk, for a new cluster [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) chunk_size: Option<u64>,
    /// Port of the S3 gateway; 0 for none [default: the first free one from 9000 on]
    #[arg(long, value_name = "PORT")]
    pub(crate) s3: Option<u16>,
    /// Port of the web UI; 0 for none [default: a free one]
    #[arg(long = "ui", value_name = "PORT", visible_alias = "page")]
    pub(crate) page: Option<u16>,
    /// Secure a new cluster with authentication and TLS; DIR/token is the token of an administrator
    #[arg(long = "secured", visible_alias = "closed")]
    pub(crate) closed: bool,
    /// Restart a server that dies
    #[arg(long)]
    pub(crate) restart: bool,
    /// Print the contents of cluster.json, and the link to the web UI, when all servers are up
    #[arg(long)]
    pub(crate) json: bool,
}
