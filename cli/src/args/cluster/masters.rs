//! The arguments of the subcommands of `gfs master`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use gfs_proto::id::MasterName;

use crate::args::ClientSettings;
use crate::values::units::{parse_bytes, parse_number, parse_unambiguous_duration};

/// The subcommands of `gfs master`. Without a subcommand, `gfs master` runs a master.
#[derive(Subcommand, Debug)]
pub(crate) enum MasterCommand {
    /// Make a new cluster: the directory of its first master
    Create(MasterCreate),
    /// List the masters and shadows, and how many may fail
    List(MasterList),
    /// Give a shadow a vote
    Promote(MasterPromote),
    /// Remove a master or shadow from the cluster for good
    Remove(MasterRemove),
    /// Let another master lead
    TransferLeader(MasterTransferLeader),
    /// Let one master continue alone, after most masters were lost for good
    Recover(MasterRecover),
}

/// Flags of both `gfs master create` and `gfs master --bootstrap`.
#[derive(Args, Debug, Default)]
pub(crate) struct NewCluster {
    /// In a new cluster, let in only servers with invitations and clients with tokens
    #[arg(long)]
    pub(crate) closed: bool,
    /// Size of a chunk in a new cluster; can't change later [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) chunk_size: Option<u64>,
    /// Replicas of each file in a new cluster, unless `put --replication` says otherwise [default: 3]
    #[arg(long, value_name = "N", value_parser = parse_number::<u32>)]
    pub(crate) replication: Option<u32>,
    /// How long deleted files stay in the trash of a new cluster [default: 3d]
    #[arg(long, value_name = "TIME", value_parser = parse_unambiguous_duration)]
    pub(crate) trash: Option<Duration>,
}

const CREATE_HELP: &str = "\
Run it once, on the machine of the first master, and then start that master. The command is refused if a cluster has a \
master at this address already.

Example:
  gfs master create --data /srv/gfs-master --listen 10.0.0.1:7000 --closed
  gfs master --data /srv/gfs-master --listen 10.0.0.1:7000";

#[derive(Args, Debug)]
#[command(after_help = CREATE_HELP)]
pub(crate) struct MasterCreate {
    /// Directory of the first master; it must be empty
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Address on which the first master will listen
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<String>,
    /// Address that other servers connect to, if it differs from --listen
    #[arg(long, value_name = "ADDR")]
    pub(crate) advertise: Option<String>,
    #[command(flatten)]
    pub(crate) new_cluster: NewCluster,
    /// TOML file of the first master, with the same settings [env: GFS_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

const LIST_HELP: &str = "\
A master with a long id has a short name, from the last four digits: m1987924314379 is m-4379. Commands take both, and --json \
shows both.";

#[derive(Args, Debug)]
#[command(after_help = LIST_HELP)]
pub(crate) struct MasterList {
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const PROMOTE_HELP: &str = "\
A master that joins without --shadow gets its vote by itself. An odd number of votes is best: four masters survive the loss of \
one, like three.

Example:
  gfs master promote m-4379";

#[derive(Args, Debug)]
#[command(after_help = PROMOTE_HELP)]
pub(crate) struct MasterPromote {
    /// The shadow, as `gfs master list` shows it
    #[arg(value_parser = parse_master)]
    pub(crate) master: MasterName,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const REMOVE_HELP: &str = "\
The process of the master stops, and the other servers and the clients forget its address. Its directory can't be used again. \
If this master leads, another one takes over first.

The command is refused if too few of the other masters answer, and says which ones to start or remove first.

Example:
  gfs master remove m-4379";

#[derive(Args, Debug)]
#[command(after_help = REMOVE_HELP)]
pub(crate) struct MasterRemove {
    /// The master or shadow, as `gfs master list` shows it
    #[arg(value_parser = parse_master)]
    pub(crate) master: MasterName,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct MasterTransferLeader {
    /// The new leader, as `gfs master list` shows it [default: the master with the smallest lag]
    #[arg(value_parser = parse_master)]
    pub(crate) master: Option<MasterName>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const RECOVER_HELP: &str = "\
Only for a cluster that has lost most of its masters for good: the others can't elect a leader. Run it on the machine of a \
master that is left, while no master runs. Without --give-up it only shows what this master knows and what may be lost. If \
several are left, recover the one with the highest term and log entry.

Afterwards start this master, and all others with empty directories and --join. The directories of the former masters must \
never be used again.

Examples:
  gfs master recover --data /srv/gfs-master
  gfs master recover --data /srv/gfs-master --give-up";

#[derive(Args, Debug)]
#[command(after_help = RECOVER_HELP)]
pub(crate) struct MasterRecover {
    /// Directory of the stopped master
    #[arg(long, value_name = "DIR")]
    pub(crate) data: PathBuf,
    /// Give up the other masters, and the changes that only they have
    #[arg(long)]
    pub(crate) give_up: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

fn parse_master(text: &str) -> Result<MasterName, String> {
    MasterName::parse(text)
        .ok_or_else(|| format!("{text:?} is not a master: write m2 or m-4379, as `gfs master list` shows it"))
}
