//! The command line: every flag, its help and its examples. Most files are named after the folder of `cmd/` that has
//! their commands. `config/` merges the flags with the settings file.
//!
//! May use: `values`.

mod access;
mod attributes;
mod cluster;
mod foreign_syntax;
mod listing;
#[cfg(test)]
mod manual_tables;
mod namespace;
mod serve;
mod trash;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};

use crate::values::units::{parse_bytes, parse_duration, parse_number, parse_switch, parse_timeout};

pub(crate) use crate::values::data_directories::Directories;
pub(crate) use crate::values::entry_setting::{ReadFrom, Setting, parse_read_from};
pub(crate) use access::{
    Access, AccessPrepare, Invite, InvitedRole, Login, Logout, Plain, Transport, User, UserAdd, UserRemove,
};
pub(crate) use attributes::{Chmod, Chown, Ln, NewLength, Set, Touch, Truncate};
pub(crate) use cluster::chunkservers::{
    OkToStop, Server, ServerDrain, ServerList, ServerMaintenance, ServerRevoke,
};
pub(crate) use cluster::fsck::{Chunks, Fsck};
pub(crate) use cluster::masters::{
    Backup, BackupKey, MasterCommand, MasterCreate, MasterList, MasterPromote, MasterRecover, MasterRemove,
    MasterTransferLeader, Restore,
};
pub(crate) use foreign_syntax::normalize_arguments;
pub(crate) use listing::{Du, EntryType, Find, Ls, Stat};
pub(crate) use namespace::{Mv, Snapshot};
pub(crate) use serve::gateway::{Gateway, Key, KeyCreate, KeyList, KeyRemove};
pub(crate) use serve::master_and_chunkserver::{Chunkserver, DetachDisk, Dev, Master};
pub(crate) use serve::mount::Mount;
pub(crate) use trash::{Trash, TrashEmpty, TrashList, Undelete};

static VERSION: OnceLock<String> = OnceLock::new();

/// The version that `gfs --version` prints: release and commit.
pub(crate) fn version() -> &'static str {
    VERSION.get().map_or(env!("CARGO_PKG_VERSION"), String::as_str)
}

/// Sets the commit that the version shows. The version also says whether the program has fail points
/// (decision 0016).
pub(crate) fn set_version(commit: &str) {
    let faults = if gfs_proto::fault::BUILT { " with faults: for tests, never for users" } else { "" };
    VERSION.get_or_init(|| format!("{}{commit}{faults}", env!("CARGO_PKG_VERSION")));
}

const ABOUT: &str =
    "A distributed file system after the GFS paper. This one program is every server and every command.";

const AFTER_HELP: &str = "\
Examples:
  gfs dev                                        run a cluster on this machine; Ctrl-C stops it
  export GFS_MASTERS=127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002
  gfs put -r ./photos /photos                    store a directory
  gfs ls -l /photos                              list it
  gfs get -r /photos ./copy                      fetch it
  tar c . | gfs put - /backup.tar                store the output of a command
  gfs cluster status                             show the leader and the live servers

Exit codes:
  0  done
  1  any other failure
  2  usage: a wrong flag, path or setting
  3  not found
  4  exists already
  5  unavailable: no leader, no live replica, too few chunkservers, or the time limit passed
  6  corruption: no replica matches its checksum; fsck: also a chunk that is lost or needs a decision
  7  not allowed: no valid token, or its user may not do this
  130  put or get was interrupted: incomplete files were removed

Environment:
  GFS_MASTERS     addresses of masters, for every command that talks to a cluster
  GFS_CONFIG      a TOML file with the same settings as the flags (flags win)
  GFS_TOKEN_FILE  a file with the token for a closed cluster, instead of those of `gfs login`
  RUST_LOG        log level on stderr, e.g. debug or gfs_client=trace";

#[derive(Parser, Debug)]
#[command(name = "gfs", version = version(), about = ABOUT, after_help = AFTER_HELP, max_term_width = 110)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) settings: TopSettings,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Flags before the command. A flag after the command wins over the same flag here.
#[derive(Args, Debug, Default)]
pub(crate) struct TopSettings {
    /// Addresses of masters or shadows, host:port; any of them finds the leader
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',', env = "GFS_MASTERS")]
    pub(crate) masters: Vec<String>,
    /// TOML file with settings, which are named like the flags
    #[arg(long, value_name = "FILE", env = "GFS_CONFIG", value_parser = crate::values::data_directories::path_or_empty_parser())]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    /// Give up after this long without progress, e.g. 30s
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) timeout: Option<Duration>,
    /// Which masters answer commands that only read: leader, or shadow[:MAX_AGE] for any master or shadow
    /// whose state is at most MAX_AGE old [default: leader]
    #[arg(long, value_name = "WHO", value_parser = parse_read_from)]
    pub(crate) read_from: Option<ReadFrom>,
    /// File with the token for a closed cluster [default: ~/.config/gfs/token, /etc/gfs/token]
    #[arg(long, value_name = "FILE", env = "GFS_TOKEN_FILE", value_parser = crate::values::data_directories::path_or_empty_parser())]
    pub(crate) token_file: Option<PathBuf>,
}

/// The settings of every user command.
#[derive(Args, Debug, Default)]
pub(crate) struct ClientSettings {
    /// Addresses of masters or shadows, host:port; any of them finds the leader [env: GFS_MASTERS]
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) masters: Vec<String>,
    /// TOML file with settings, which are named like the flags [env: GFS_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Print JSON instead of text
    #[arg(long)]
    pub(crate) json: bool,
    /// Give up after this long without progress [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    pub(crate) timeout: Option<Duration>,
    /// Which masters answer commands that only read: leader, or shadow[:MAX_AGE] for any master or shadow
    /// whose state is at most MAX_AGE old [default: leader]
    #[arg(long, value_name = "WHO", value_parser = parse_read_from)]
    pub(crate) read_from: Option<ReadFrom>,
    /// File with the token for a closed cluster [default: ~/.config/gfs/token, /etc/gfs/token] [env: GFS_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a whole cluster on this machine, one process per server
    Dev(Dev),
    /// Run a master or a shadow master; list, add and remove masters
    Master(Master),
    /// Run a chunkserver
    Chunkserver(Chunkserver),
    /// Let programs that speak S3 use the cluster
    Gateway(Gateway),
    /// Make, list and remove access keys for S3
    #[command(subcommand)]
    Key(Key),
    /// Mount the cluster as a file system
    Mount(Mount),
    /// List a directory
    Ls(Ls),
    /// Make directories
    Mkdir(Mkdir),
    /// Store files or trees
    Put(Put),
    /// Fetch a file or tree
    Get(Get),
    /// Print files to the standard output
    Cat(Cat),
    /// Append one record to a file and print its offset
    Append(Append),
    /// Show all attributes of files and directories
    Stat(Stat),
    /// Search for files by name, kind, size and time
    Find(Find),
    /// Show how much directories contain
    Du(Du),
    /// Rename a file or directory
    Mv(Mv),
    /// Give a file another name (hard link), or make a symbolic link
    Ln(Ln),
    /// Change the modes of files and directories
    Chmod(Chmod),
    /// Change the owners and groups of files and directories
    Chown(Chown),
    /// Change the times of files and directories, or create empty files
    Touch(Touch),
    /// Make files shorter or longer
    Truncate(Truncate),
    /// Show or change replication, time in the trash, and the limits of a directory
    Set(Set),
    /// Copy a file or directory at once; both share their data until one of them is changed
    Snapshot(Snapshot),
    /// Remove files or directories (to the trash)
    Rm(Rm),
    /// Restore a removed file or directory
    Undelete(Undelete),
    /// List or empty the trash
    #[command(subcommand)]
    Trash(Trash),
    /// Show the chunks of a file: handles, versions, replicas
    Chunks(Chunks),
    /// Find chunks with missing, lost or damaged replicas, and repair those that need a decision
    Fsck(Fsck),
    /// Show the disk space of every chunkserver
    Df(Df),
    /// Back up the metadata of the masters
    Backup(Backup),
    /// Make the key with which backups are encrypted
    BackupKey(BackupKey),
    /// Make the first master of a new group from a backup
    Restore(Restore),
    /// Let another chunkserver take over a data directory with its replicas
    DetachDisk(DetachDisk),
    /// List, drain and remove chunkservers
    #[command(subcommand)]
    Server(Server),
    /// Ask whether chunkservers can be stopped without harm to any file
    OkToStop(OkToStop),
    /// Show the state of the cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Save a token, with which commands and programs use a closed cluster
    Login(Login),
    /// Remove a saved token from this machine
    Logout(Logout),
    /// Show who you are for the cluster
    Whoami(Plain),
    /// Make, list and remove users and their tokens
    #[command(subcommand)]
    User(User),
    /// Print an invitation, with which servers join a closed cluster
    Invite(Invite),
    /// Close a running cluster to strangers, open it, and renew its keys
    #[command(subcommand)]
    Access(Access),
    /// Print completions for a shell
    Completions(Completions),
    /// Write manual pages, one for each command
    #[command(hide = true)]
    Man(Man),
    /// Tell the leader when the chunkserver that started this process has ended
    #[command(hide = true)]
    WatchChunkserver(WatchChunkserver),
}

impl Command {
    /// Whether the user gave only one path to a command that needs a source and a target. Clap can't check
    /// this, because flags may stand between the paths.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands have no target")]
    pub(crate) fn lacks_target(&self) -> bool {
        let paths = match self {
            Self::Put(args) => args.paths.len(),
            Self::Get(args) => args.paths.len(),
            Self::Mv(args) => args.paths.len(),
            Self::Ln(args) => args.paths.len(),
            _ => return false,
        };
        paths < 2
    }
}

const COMPLETIONS_HELP: &str = "\
Examples:
  gfs completions bash > ~/.local/share/bash-completion/completions/gfs
  gfs completions zsh > ~/.zfunc/_gfs
  gfs completions fish > ~/.config/fish/completions/gfs.fish";

#[derive(Args, Debug)]
#[command(after_help = COMPLETIONS_HELP)]
pub(crate) struct Completions {
    /// Which shell
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Args, Debug)]
pub(crate) struct Man {
    /// Directory for the pages
    pub(crate) dir: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct WatchChunkserver {
    /// Data directories of the chunkserver
    pub(crate) data: Vec<PathBuf>,
}

/// When a write is acknowledged.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Durability {
    /// Synced to the disk of every replica
    Synced,
    /// In the memory of every replica: a power cut that hits all replicas can lose the data
    Replicated,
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

const PUT_HELP: &str = "\
If REMOTE is a directory, LOCAL is stored in it under its own name; several LOCALs need a directory.
A file appears under its name only when all of it is stored.
Links to files are followed. Links to directories, sockets and the like are skipped with a message; with -a they are \
stored as what they are. A name that is not UTF-8 is an error.
If a command with -r was interrupted or failed, run it again: it continues, and skips files that are complete. With -p, \
files that are there with the same length and time are always skipped.

Examples:
  gfs put report.pdf /docs/                  stored as /docs/report.pdf
  gfs put -r ./photos /photos                stored as /photos, or /photos/photos if /photos exists
  gfs put -r ./photos/. /photos              the content of ./photos is stored in /photos
  gfs put -af ./photos/. /photos             brings /photos up to date: sends what has changed
  tar c . | gfs put - /backup.tar";

#[derive(Args, Debug)]
#[command(after_help = PUT_HELP)]
pub(crate) struct Put {
    /// Local files or directories, or - for the standard input; then the remote path
    #[arg(required = true, num_args = 1.., value_names = ["LOCAL", "REMOTE"])]
    pub(crate) paths: Vec<OsString>,
    /// Include directories with their contents
    #[arg(short, short_alias = 'R', long)]
    pub(crate) recursive: bool,
    /// Replace files that exist
    #[arg(short, long)]
    pub(crate) force: bool,
    /// Replicas of the stored files [default: the cluster's]
    #[arg(long, value_name = "N", value_parser = parse_number::<u32>)]
    pub(crate) replication: Option<u32>,
    /// When a write is acknowledged
    #[arg(long, value_name = "WHEN", default_value = "synced")]
    pub(crate) durability: Durability,
    #[command(flatten)]
    pub(crate) transfer: Transfer,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Flags of both put and get.
#[derive(Args, Debug)]
pub(crate) struct Transfer {
    /// Files to transfer at the same time
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// No progress bar
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// Keep modes, owners, and times of modification and access
    #[arg(short, long)]
    pub(crate) preserve: bool,
    /// The same as -rp, and keep extended attributes (user.*), symbolic links, FIFOs, sockets and devices
    #[arg(short, long)]
    pub(crate) archive: bool,
}

impl Transfer {
    /// Whether attributes are kept.
    pub(crate) fn preserves(&self) -> bool {
        self.preserve || self.archive
    }
}

const GET_HELP: &str = "\
If LOCAL is a directory, REMOTE is written into it under its own name; several REMOTEs need a directory. A file that is
replaced keeps its owner and mode, unless -p is given.
Links to files are followed. Links to directories, FIFOs and the like are skipped with a message; with -a they are made \
here.
If a command with -r was interrupted or failed, run it again: it continues, and skips files that are complete. With -p, \
files that are there with the same length and time are always skipped.

Examples:
  gfs get /docs/report.pdf .
  gfs get -r /photos ./copy                  written to ./copy, or to ./copy/photos if ./copy exists
  gfs get -r /photos/. ./copy                the content of /photos is written to ./copy
  gfs get /backup.tar - | tar t";

#[derive(Args, Debug)]
#[command(after_help = GET_HELP)]
pub(crate) struct Get {
    /// Files or directories to fetch; then the local path, or - for the standard output
    #[arg(required = true, num_args = 1.., value_names = ["REMOTE", "LOCAL"])]
    pub(crate) paths: Vec<OsString>,
    /// Include directories with their contents
    #[arg(short, short_alias = 'R', long)]
    pub(crate) recursive: bool,
    /// Replace files that exist
    #[arg(short, long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) transfer: Transfer,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const CAT_HELP: &str = "\
Space that appended records leave unused at the end of a chunk is not printed. `gfs get FILE -` prints it as zeros, so that
offsets are right.

Examples:
  gfs cat --records --json /log              payload, position and id of each record
  gfs cat --trash /notes/today               a deleted file, without restoring it
  gfs cat --replica s2 /log                  the bytes that server s2 holds (`gfs chunks` names the servers)";

#[derive(Args, Debug)]
#[command(after_help = CAT_HELP)]
pub(crate) struct Cat {
    /// Files to print, one after the other
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Print the payload of each record that `append --records` or a program stored, without padding and
    /// duplicates
    #[arg(long, conflicts_with = "replica")]
    pub(crate) records: bool,
    /// Position to start at: 0, or the end of a record
    #[arg(long, value_name = "POSITION", default_value_t = 0, requires = "records")]
    pub(crate) from: u64,
    /// Read only the replicas on this server, given by its id or address
    #[arg(long, value_name = "SERVER")]
    pub(crate) replica: Option<String>,
    /// Print deleted files: the last one at each path, whether it was deleted by itself or with its directory
    #[arg(long)]
    pub(crate) trash: bool,
    /// With --trash: print the deleted file with this id, as `gfs trash list` shows it
    #[arg(long, value_name = "ID", value_parser = trash::parse_id, requires = "trash")]
    pub(crate) id: Option<u64>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const APPEND_HELP: &str = "\
The record is stored in one piece, at an offset that the cluster chooses. It can be as large as a quarter of a chunk.

Examples:
  echo 'a line' | gfs append /log
  gfs append /log record.bin
  seq 100 | gfs append --records /numbers    one record per line; `gfs cat --records` prints them";

/// How the input is split into records.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Split {
    /// One record per line
    Lines,
    /// The whole input is one record
    Whole,
}

#[derive(Args, Debug)]
#[command(after_help = APPEND_HELP)]
pub(crate) struct Append {
    /// The file to append to; created if missing
    pub(crate) path: String,
    /// A local file with the record, or - for the standard input
    #[arg(default_value = "-")]
    pub(crate) record: PathBuf,
    /// Store length, id and checksum with each record, so that `cat --records` finds each one once [default:
    /// lines]
    #[arg(long, value_name = "SPLIT", num_args = 0..=1, require_equals = true, default_missing_value = "lines")]
    pub(crate) records: Option<Split>,
    /// When a record is acknowledged
    #[arg(long, value_name = "WHEN", default_value = "synced")]
    pub(crate) durability: Durability,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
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
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const DF_HELP: &str = "\
`reserved` is free space that chunks never use: each chunkserver keeps 512 MiB on each disk free for its own log and
tables, and most filesystems reserve some percent for the administrator. used + free + reserved = size.";

#[derive(Args, Debug)]
#[command(after_help = DF_HELP)]
pub(crate) struct Df {
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Cluster {
    /// Show the leader, the masters and their lag, live chunkservers, and chunks with too few replicas
    Status(ClusterStatus),
    /// Change a setting of the cluster
    Set(ClusterSet),
    /// The same as `gfs server forget`
    #[command(hide = true)]
    Forget(ClusterForget),
}

const SET_HELP: &str = "\
The cluster version rises by itself when all masters and shadows run a release that knows the next one. Then there is no way
back to older releases. To try a new release first, upgrade one master, hold the version, and upgrade the others.

Examples:
  gfs cluster set --hold-version true
  gfs cluster set --min-replicas 1
  gfs cluster set --repair-rate 50MB";

#[derive(Args, Debug)]
#[command(after_help = SET_HELP)]
#[group(required = true, multiple = true, args = ["min_replicas", "hold_version", "lost_after", "repair_rate"])]
pub(crate) struct ClusterSet {
    /// Live replicas needed to write a chunk, unless its file wants fewer. 2 in a new cluster; with 1, the
    /// loss of one disk can lose acknowledged data
    #[arg(long, value_name = "N", value_parser = parse_number::<u32>)]
    pub(crate) min_replicas: Option<u32>,
    /// Whether the cluster stays at its version although all masters know a newer one
    #[arg(long, value_name = "true|false", value_parser = parse_switch)]
    pub(crate) hold_version: Option<bool>,
    /// How long a chunkserver may be silent before its replicas are replaced: 10s in a new cluster
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(crate) lost_after: Option<Duration>,
    /// Bytes per second that each chunkserver may send, and receive, to replace and move replicas: 100MB in a
    /// new cluster
    #[arg(long, value_name = "SIZE", value_parser = parse_bytes)]
    pub(crate) repair_rate: Option<u64>,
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
    #[arg(value_parser = cluster::fsck::parse_server)]
    pub(crate) server: u64,
    /// Forget the server even if it has the last replica of some chunks
    #[arg(long)]
    pub(crate) give_up: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct ClusterStatus {
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_accepts_the_definition_of_the_command_line() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_may_stand_between_paths() {
        for (line, is_short) in [("get /a -f b", false), ("mv /a --force /b", false), ("put -r a", true)] {
            let cli = Cli::try_parse_from(["gfs"].into_iter().chain(line.split(' '))).unwrap();
            assert_eq!(cli.command.lacks_target(), is_short, "{line}");
        }
    }

    #[test]
    fn flags_of_ls_rm_and_cp_are_accepted() {
        for line in [
            &["ls", "-la", "/a", "/b"][..],
            &["rm", "-Rf", "/a"],
            &["put", "-R", "a", "/"],
            &["get", "-R", "/a", "."],
        ] {
            let line = ["gfs"].iter().chain(line);
            Cli::try_parse_from(line).unwrap();
        }
    }

    #[test]
    fn masters_flag_works_before_and_after_the_command() {
        let cli = Cli::try_parse_from(["gfs", "--masters", "a:1,b:2", "ls", "-lR"]).unwrap();
        assert_eq!(cli.settings.masters, ["a:1", "b:2"]);
        let cli = Cli::try_parse_from(["gfs", "ls", "/x", "--masters", "c:3"]).unwrap();
        assert!(matches!(cli.command, Command::Ls(Ls { settings, .. }) if settings.masters == ["c:3"]));
        let cli = Cli::try_parse_from(["gfs", "dev", "--masters", "1"]).unwrap();
        assert!(matches!(cli.command, Command::Dev(Dev { masters: Some(1), .. })));
    }
}
