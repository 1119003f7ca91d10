//! The arguments of `gfs master`, `gfs chunkserver` and `gfs detach-disk`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::args::cluster::masters::{NEW_CLUSTER_FLAGS, NewCluster};
use crate::args::layers::settings;
use crate::args::{LogFormat, MasterCommand, parse_log_format};
use crate::values::data_directories::{Directories, directories_parser};
use crate::values::units::{parse_bytes, parse_call_log_size, parse_scrub_period};

const MASTER_HELP: &str = "\
A secured group of three and a shadow:
  gfs master create --data /srv/m1 --listen 10.0.0.1:7000 --secured
  gfs master --data /srv/m1 --listen 10.0.0.1:7000
  gfs login --data /srv/m1 && gfs invite master
  gfs master --data /srv/m2 --listen 10.0.0.2:7000 --invited
  gfs master --data /srv/m3 --listen 10.0.0.3:7000 --invited
  gfs master --data /srv/s1 --listen 10.0.0.4:7000 --invited --shadow
The same commands restart the masters later: each continues with the data in its directory. Masters join an unsecured cluster
with --join 10.0.0.1:7000 instead of --invited. `gfs master create --help` shows how to add a volume.";

settings! {
    #[derive(Args, Debug, Default)]
    #[command(after_help = MASTER_HELP, args_conflicts_with_subcommands = true)]
    pub(crate) struct Master {
        #[command(subcommand)]
        pub(crate) command: Option<MasterCommand>,
        /// Directory of this master; no other server may use it
        #[arg(long, value_name = "DIR")]
        pub(crate) data: Option<PathBuf>,
        /// Address to listen on; the other servers connect to it
        #[arg(long, value_name = "ADDR")]
        pub(crate) listen: Option<String>,
        /// Address that other servers connect to, if it differs from --listen
        #[arg(long, value_name = "ADDR")]
        pub(crate) advertise: Option<String>,
        /// Make a new cluster if the directory is empty, like `gfs master create`
        #[arg(long, conflicts_with = "shadow")]
        pub(crate) bootstrap: bool,
        #[command(flatten)]
        pub(crate) new_cluster: NewCluster,
        /// Serve this metadata volume: join its masters, or make it with --bootstrap. Needed only for the first start
        #[arg(long, value_name = "PATH", conflicts_with_all = NEW_CLUSTER_FLAGS)]
        pub(crate) volume: Option<String>,
        /// Join the cluster of these masters; with --volume, they are those of the root group
        #[arg(long, value_name = "ADDR,..", value_delimiter = ',', alias = "masters")]
        pub(crate) join: Vec<String>,
        /// Join a secured cluster with the invitation in this file; without FILE it is asked for. Needed only for the
        /// first start, and after the masters have refused the server's certificate
        #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
        pub(crate) invited: Option<PathBuf>,
        /// Keep a fresh invitation for chunkservers in this file, and one for masters in FILE.master
        #[arg(long, value_name = "FILE")]
        pub(crate) invite_file: Option<PathBuf>,
        /// Join as a shadow: it answers lookups but has no vote
        #[arg(long)]
        pub(crate) shadow: bool,
        /// Also write lookups to the audit log, which a prepared or secured cluster keeps in DIR/audit
        #[arg(long)]
        pub(crate) audit_reads: bool,
        /// Log every call to files of this total size in DIR/calls, such as 1GiB; they have all names [default: 0, no log]
        #[arg(long, value_name = "SIZE", value_parser = parse_call_log_size)]
        pub(crate) call_log: Option<u64>,
        /// Format of the log: text or json [default: text]
        #[arg(long, value_name = "FORMAT", value_parser = parse_log_format)]
        pub(crate) log: Option<LogFormat>,
        /// TOML file with the same settings [env: GFS_CONFIG]
        #[arg(long, value_name = "FILE")]
        pub(crate) config: Option<PathBuf>,
    }
}

const DETACH_DISK_HELP: &str = "\
For a disk of a dead or stopped chunkserver. Run it on the machine that has the disk; it needs no masters. Then add the \
directory to the --data of any chunkserver of the same cluster, or start a new one with it. The directory loses the keys of \
its former server, so a new server of a secured cluster needs an invitation.

Example:
  gfs detach-disk /disk2/gfs";

#[derive(Args, Debug)]
#[command(after_help = DETACH_DISK_HELP)]
pub(crate) struct DetachDisk {
    /// The directory, as it was given to --data
    pub(crate) directory: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
}

const CHUNKSERVER_HELP: &str = "\
Example:
  gfs chunkserver --data /disk1/gfs,/disk2/gfs --listen 10.0.0.5:7100 \\
      --masters 10.0.0.1:7000,10.0.0.2:7000,10.0.0.3:7000 --rack r1
The first start in a secured cluster also needs --invited, and what `gfs invite chunkserver` prints.";

settings! {
    #[derive(Args, Debug, Default)]
    #[command(after_help = CHUNKSERVER_HELP)]
    pub(crate) struct Chunkserver {
        /// Directories for chunks, one per disk (`\,` is a comma in a name)
        #[arg(long, value_name = "DIR,..", value_parser = directories_parser())]
        pub(crate) data: Vec<Directories>,
        /// Address to listen on; the other servers connect to it
        #[arg(long, value_name = "ADDR")]
        pub(crate) listen: Option<String>,
        /// Address that other servers connect to, if it differs from --listen
        #[arg(long, value_name = "ADDR")]
        pub(crate) advertise: Option<String>,
        /// Addresses of one or more masters, from which the server learns the others [env: GFS_MASTERS]
        #[arg(long, value_name = "ADDR,..", value_delimiter = ',')]
        pub(crate) masters: Vec<String>,
        /// Join a secured cluster with the invitation in this file; without FILE it is asked for. Needed only for the
        /// first start, and after the masters have refused the server's certificate
        #[arg(long, value_name = "FILE", num_args = 0..=1, default_missing_value = "-")]
        pub(crate) invited: Option<PathBuf>,
        /// Rack (failure domain) of this server; the replicas of a chunk are spread over racks
        #[arg(long, value_name = "NAME")]
        pub(crate) rack: Option<String>,
        /// Memory for data that was received but not written yet [default: 128MiB]
        #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
        pub(crate) buffer: Option<u64>,
        /// Accept empty --data directories beside those with data: they are new disks of this server
        #[arg(long)]
        pub(crate) add_disks: bool,
        /// Verify every byte of each disk within this time [default: 30d]
        #[arg(long, value_name = "TIME", value_parser = parse_scrub_period)]
        pub(crate) scrub_period: Option<Duration>,
        /// The rack if neither --rack nor the settings file names one. `gfs single` gives it.
        #[arg(long, hide = true)]
        pub(crate) default_rack: Option<String>,
        /// Log every call to files of this total size in calls/ of the first directory, such as 1GiB; they have all names [default: 0, no log]
        #[arg(long, value_name = "SIZE", value_parser = parse_call_log_size)]
        pub(crate) call_log: Option<u64>,
        /// Format of the log: text or json [default: text]
        #[arg(long, value_name = "FORMAT", value_parser = parse_log_format)]
        pub(crate) log: Option<LogFormat>,
        /// TOML file with the same settings [env: GFS_CONFIG]
        #[arg(long, value_name = "FILE")]
        pub(crate) config: Option<PathBuf>,
    }
}

#[derive(Args, Debug)]
pub(crate) struct WatchChunkserver {
    /// Data directories of the chunkserver
    pub(crate) data: Vec<PathBuf>,
}
