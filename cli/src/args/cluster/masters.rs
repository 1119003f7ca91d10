//! The arguments of the subcommands of `gfs master`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use gfs_proto::id::MasterName;

use crate::args::ClientSettings;
use crate::args::layers::settings;
use crate::values::units::{parse_bytes, parse_number, parse_unambiguous_duration};

/// The subcommands of `gfs master`. Without a subcommand, `gfs master` runs a master.
#[derive(Subcommand, Debug)]
pub(crate) enum MasterCommand {
    /// Make a new cluster or metadata volume: the directory of its first master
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

/// The fields of [`NewCluster`]. A volume takes these settings from the root group.
pub(crate) const NEW_CLUSTER_FLAGS: [&str; 4] = ["closed", "chunk_size", "replication", "trash"];

settings! {
    /// Flags of both `gfs master create` and `gfs master --bootstrap`.
    #[derive(Args, Debug, Default)]
    pub(crate) struct NewCluster {
        /// Secure a new cluster with authentication and TLS: let in only servers with invitations and clients with tokens
        #[arg(long = "secured", visible_alias = "closed")]
        pub(crate) closed: bool,
        /// Size of a chunk in a new cluster; can't change later [default: 64MiB]
        #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
        pub(crate) chunk_size: Option<u64>,
        /// Replication factor of each file in a new cluster, unless `put --replication` says otherwise [default: 3]
        #[arg(long, value_name = "N", value_parser = parse_number::<u32>)]
        pub(crate) replication: Option<u32>,
        /// How long deleted files stay in the trash of a new cluster [default: 3d]
        #[arg(long, value_name = "TIME", value_parser = parse_unambiguous_duration)]
        pub(crate) trash: Option<Duration>,
    }
}

const CREATE_HELP: &str = "\
Run it once, on the machine of the first master, and then start that master. The command is refused if a cluster has a \
master at this address already.

Example:
  gfs master create --data /srv/gfs-master --listen 10.0.0.1:7000 --secured
  gfs master --data /srv/gfs-master --listen 10.0.0.1:7000

A volume of three masters in a secured cluster, with what `gfs invite master` prints:
  gfs master create --data /srv/photos --listen 10.0.2.1:7000 --volume /photos --invited
  gfs master --data /srv/photos --listen 10.0.2.1:7000
  gfs master --data /srv/photos --listen 10.0.2.2:7000 --volume /photos --invited
  gfs master --data /srv/photos --listen 10.0.2.3:7000 --volume /photos --invited
In an unsecured cluster, give the masters of the root group with --masters instead of --invited.";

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
    /// Make a metadata volume of a running cluster at this path, which must be new or an empty directory
    #[arg(long, value_name = "PATH", conflicts_with_all = NEW_CLUSTER_FLAGS)]
    pub(crate) volume: Option<String>,
    /// For a metadata volume: the masters of the root group [env: GFS_MASTERS]
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',', alias = "join")]
    pub(crate) masters: Vec<String>,
    /// For a metadata volume of a secured cluster: the file with an invitation for masters; without FILE it is asked for
    #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
    pub(crate) invited: Option<PathBuf>,
    /// TOML file of the first master, with the same settings [env: GFS_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

const LIST_HELP: &str = "\
A master with a long id has a short name, from the last four digits: m1987924314379 is m-4379. Commands take both, and --json \
shows both. The masters of volumes follow those of the root group; the exit code is 5 if a volume does not respond.";

#[derive(Args, Debug)]
#[command(after_help = LIST_HELP)]
pub(crate) struct MasterList {
    /// List only the masters of this metadata volume; / for the root group
    #[arg(long, value_name = "PATH")]
    pub(crate) volume: Option<String>,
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
    /// Look for the name only in this metadata volume; / for the root group
    #[arg(long, value_name = "PATH")]
    pub(crate) volume: Option<String>,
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
    /// Look for the name only in this metadata volume; / for the root group
    #[arg(long, value_name = "PATH")]
    pub(crate) volume: Option<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct MasterTransferLeader {
    /// The new leader, as `gfs master list` shows it [default: the master with the smallest lag]
    #[arg(value_parser = parse_master)]
    pub(crate) master: Option<MasterName>,
    /// Change the leader of this metadata volume [default: the group of MASTER, or the root group]
    #[arg(long, value_name = "PATH")]
    pub(crate) volume: Option<String>,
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
