//! The command line: every flag, its help and its examples. Most files are named after the folder of `cmd/` that has
//! their commands. `config/` merges the flags with the settings file.
//!
//! May use: `values`.

mod access;
mod access_file;
mod attributes;
mod backup;
mod cluster;
mod common_flags;
mod diagnose;
mod events;
mod foreign_syntax;
mod hadoop;
mod help_groups;
mod keys;
mod layers;
mod listing;
mod locks;
#[cfg(test)]
mod manual_tables;
mod namespace;
mod serve;
mod share_links;
mod standby;
mod sync;
mod traces;
mod transfer;
mod trash;
mod versions;
mod volume;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

pub(crate) use access::{
    Access, AccessPrepare, AccessWho, Invite, InvitedRole, Login, Logout, Switch, Transport, User, UserAdd,
    UserName, UserRenew,
};
pub(crate) use access_file::{AccessApply, AccessExport};
pub(crate) use attributes::{Chmod, Chown, NewLength, Set, Tag, Touch, Truncate};
pub(crate) use backup::{Backup, BackupKey, Restore};
pub(crate) use cluster::chunkservers::{
    ClusterForget, Df, MaintenanceTarget, OkToStop, Server, ServerDrain, ServerMaintenance, ServerRevoke,
};
pub(crate) use cluster::disks::{Disk, DiskDrain, DiskList, DiskUndrain, NamedDisk, Scrub};
pub(crate) use cluster::fsck::{Chunks, Fsck};
pub(crate) use cluster::masters::{
    MasterCommand, MasterCreate, MasterList, MasterPromote, MasterRecover, MasterRemove, MasterTransferLeader,
};
pub(crate) use cluster::status_and_set::{Cluster, ClusterCompare, ClusterSet, ClusterStatus};
pub(crate) use common_flags::{ClientSettings, LogFormat, Plain, ReadFrom, TopSettings, parse_log_format};
pub(crate) use diagnose::{Bundle, Calls, DebugCommand, Explain, Log};
pub(crate) use events::{Watch, Webhook, WebhookAdd, WebhookRemove, WebhookSkip};
pub(crate) use foreign_syntax::normalize_arguments;
pub(crate) use hadoop::{Hadoop, HadoopConfig};
pub(crate) use keys::{Key, KeyChange, KeyCreate, KeyRemove, KeyRenew, KeyRights, KeySecret};
pub(crate) use layers::Layer;
pub(crate) use listing::{Du, EntryType, Find, Ls, Stat};
pub(crate) use locks::{Lock, Locks};
pub(crate) use namespace::{Ln, Mkdir, Mv, Rm, Snapshot};
pub(crate) use serve::dev::Dev;
pub(crate) use serve::gateway::Gateway;
pub(crate) use serve::master_and_chunkserver::{Chunkserver, DetachDisk, Master, WatchChunkserver};
pub(crate) use serve::mount::Mount;
pub(crate) use serve::single::{EmptyDrives, Health, Single};
pub(crate) use serve::web_ui::WebUi;
pub(crate) use share_links::{Share, ShareList, ShareRevoke};
pub(crate) use standby::{Standby, StandbyPromote, StandbyRun};
pub(crate) use sync::{FilterFlag, FilterFlags, SyncTrees};
pub(crate) use traces::{Slow, Stats};
pub(crate) use transfer::{Append, Cat, Durability, Get, Put, Split, Transfer};
pub(crate) use trash::{Trash, TrashEmpty, TrashList, Undelete};
pub(crate) use versions::Retain;
pub(crate) use volume::{Volume, VolumeAttach, VolumeFill, VolumeList, VolumeRemove};
pub(crate) use watch::{Mute, Notify, Top};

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

/// Help is wrapped to the width of the terminal, but longer lines than this are hard to read.
const HELP_WIDTH_MAX: usize = 110;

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
  gfs cluster status                             show what is wrong, and what to do

Exit codes:
  0  done
  1  any other failure
  2  usage: a wrong flag, path or setting
  3  not found
  4  exists already
  5  unavailable: no leader, no live replica, too few chunkservers, or the time limit passed
  6  corruption: no replica matches its checksum; fsck: also a chunk that is lost or needs a decision
  7  not allowed: no valid token, its user may not do this, or an object lock forbids it
  24  sync --strict: entries changed or vanished during the run
  75  lock: another client has the lock
  76  lock: the lock was lost while the command ran
  130  put, get, sync, standby or backup was interrupted: incomplete files were removed

Environment:
  GFS_MASTERS     addresses of masters, for every command that talks to a cluster
  GFS_CONFIG      a TOML file with the same settings as the flags (flags win)
  GFS_TOKEN_FILE  a file with the token for a secured cluster, instead of those of `gfs login`
  RUST_LOG        log level on stderr, e.g. debug or gfs_client=trace";

#[derive(Parser, Debug)]
#[command(name = "gfs", version = version(), about = ABOUT, after_help = AFTER_HELP, max_term_width = HELP_WIDTH_MAX)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) settings: TopSettings,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// The first word of the command, as in `put`.
    #[arg(skip)]
    pub(crate) name: String,
}

impl Cli {
    /// Parses the command line, or prints the help or the mistake and ends the process.
    pub(crate) fn parse_or_exit(arguments: Vec<OsString>) -> Self {
        let mut gfs = help_groups::with_grouped_help(Self::command());
        let parsed = gfs.try_get_matches_from_mut(arguments).and_then(|mut matches| {
            let name = matches.subcommand_name().unwrap_or_default().to_owned();
            let cli = Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut gfs))?;
            Ok(Self { name, ..cli })
        });
        parsed.unwrap_or_else(|error| error.exit())
    }
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Run a whole cluster on this machine, one process per server
    Dev(Dev),
    /// Serve S3 from one machine, with one directory or several drives
    Single(Box<Single>),
    /// Ask whether `gfs single` or a gateway can serve objects
    Health(Health),
    /// Run a master or a shadow master; list, add and remove masters
    Master(Master),
    /// Run a chunkserver
    Chunkserver(Chunkserver),
    /// Let programs that speak S3 use the cluster
    Gateway(Gateway),
    /// Make, list and remove access keys for S3
    #[command(subcommand)]
    Key(Key),
    /// Print the changes below a directory as they happen
    Watch(Watch),
    /// Add, list and remove the addresses to which buckets send their events
    #[command(subcommand)]
    Webhook(Webhook),
    /// Mount the cluster as a file system
    Mount(Mount),
    /// Serve the web UI, to see and manage the cluster in a browser
    #[command(name = "ui", visible_alias = "page")]
    Page(WebUi),
    /// List a directory
    Ls(Ls),
    /// Make directories
    Mkdir(Mkdir),
    /// Store files or trees
    Put(Put),
    /// Fetch a file or tree
    Get(Get),
    /// Make a directory like another one: local, in the cluster, or in a second cluster
    Sync(Box<SyncTrees>),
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
    /// Show or change the replication factor, time in the trash, versions, and the quotas of a directory
    Set(Set),
    /// Show or change the tags and the content type of a file
    Tag(Tag),
    /// Copy a file or directory at once; both share their data until one of them is changed
    Snapshot(Snapshot),
    /// Remove files or directories (to the trash)
    Rm(Rm),
    /// Restore a removed file or directory, or an old version
    Undelete(Undelete),
    /// Show or change the retention and the legal hold of files in a locked (WORM) directory
    Retain(Retain),
    /// List or empty the trash
    #[command(subcommand)]
    Trash(Trash),
    /// Run a command while holding a lock that excludes all hosts
    Lock(Lock),
    /// Show who holds and who waits for locks, or evict a holder
    Locks(Locks),
    /// Show the chunks of a file: handles, versions, replicas
    Chunks(Chunks),
    /// Find under-replicated, lost or corrupt chunks, and repair those that need a decision
    Fsck(Fsck),
    /// Say where the chunks of a file are, what is wrong with them, and why their repair waits
    Explain(Explain),
    /// Show what servers log, or make them log more for some time
    Log(Log),
    /// Print the call logs of servers, merged by time
    Calls(Calls),
    /// Collect what a bug report needs
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Show the disk space of every chunkserver
    Df(Df),
    /// List slow and failed operations, or show one trace and the cause of its latency
    #[command(visible_alias = "trace")]
    Slow(Slow),
    /// Show what a mount on this machine has done
    Stats(Stats),
    /// Back up the metadata of the masters, for disaster recovery
    Backup(Backup),
    /// Make the key with which backups are encrypted
    BackupKey(BackupKey),
    /// Make the first master of a new group from a backup
    Restore(Restore),
    /// Let another chunkserver take over a data directory with its replicas
    DetachDisk(DetachDisk),
    /// List, drain (decommission) and remove chunkservers
    #[command(subcommand)]
    Server(Server),
    /// Show the health of every disk, and drain single disks
    #[command(subcommand)]
    Disk(Disk),
    /// Verify the checksums of all data on disks now, or show how far that is
    Scrub(Scrub),
    /// Ask whether chunkservers can be stopped without harm to any file
    OkToStop(OkToStop),
    /// Show the state of the cluster
    #[command(subcommand)]
    Cluster(Cluster),
    /// Keep copies of directories in a second cluster, and switch to them after a disaster
    #[command(subcommand, after_help = standby::STANDBY_HELP)]
    Standby(Standby),
    /// List, fill, attach and remove metadata volumes: directories with masters of their own
    #[command(subcommand, after_help = volume::VOLUME_HELP)]
    Volume(Volume),
    /// Watch the health checks, the throughput and the servers
    Top(Top),
    /// Alert a webhook or a command when health checks fail and recover
    Notify(Notify),
    /// Save a token, with which commands and programs use a secured cluster
    Login(Login),
    /// Remove a saved token from this machine
    Logout(Logout),
    /// Show who you are for the cluster
    Whoami(Plain),
    /// Make, list, disable and remove users and their tokens
    #[command(subcommand)]
    User(User),
    /// List and revoke the share links of the web UI
    #[command(subcommand)]
    Share(Share),
    /// Print an invitation, with which servers join a secured cluster
    Invite(Invite),
    /// Show who can read a path; keep users, keys and buckets in a file; secure the cluster, and rotate its CA
    #[command(subcommand)]
    Access(Access),
    /// Set up Spark and Hadoop
    #[command(subcommand)]
    Hadoop(Hadoop),
    /// Print completions for a shell
    Completions(Completions),
    /// Write manual pages, one for each command
    #[command(hide = true)]
    Man(Man),
    /// Tell the leader when the chunkserver that started this process has ended
    #[command(hide = true)]
    WatchChunkserver(WatchChunkserver),
    /// End the command of the `gfs lock` that started this process, if that is killed
    #[command(hide = true, name = "watch-command")]
    WatchLockedJob,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_accepts_the_definition_of_the_command_line() {
        Cli::command().debug_assert();
    }

    #[test]
    fn aliases_parse_alike_and_show_in_the_help() {
        let matches = |line: String| {
            help_groups::with_grouped_help(Cli::command()).try_get_matches_from(line.split_whitespace())
        };
        for (before, name, alias, after) in [
            ("", "ui", "page", "--listen :7080"),
            ("", "slow", "trace", "5f0c9a31d27be846"),
            ("access", "secure", "close", "--anyway"),
            ("access", "unsecure", "open", ""),
            ("access", "rotate-ca", "renew-ca", "--finish"),
            ("access", "rotate-chunk-tokens", "renew-passes", ""),
            ("server", "drain", "decommission", "s4"),
            ("calls", "--trace", "--trail", "5f0c9a31d27be846 logs"),
            ("dev", "--ui", "--page", "0"),
            ("dev", "--secured", "--closed", ""),
            ("master", "--secured", "--closed", "--bootstrap"),
            ("master create", "--secured", "--closed", "--data m --listen a:1"),
            ("restore", "--secured", "--closed", "backup --data m --listen a:1"),
        ] {
            let [by_name, by_alias] = [name, alias].map(|word| {
                let matches = matches(format!("gfs {before} {word} {after}")).unwrap();
                format!("{:?} {:?}", matches.subcommand_name(), Cli::from_arg_matches(&matches).unwrap())
            });
            assert_eq!(by_name, by_alias);
            let help = matches(format!("gfs {before} --help")).unwrap_err().to_string();
            assert!(help.contains(name) && help.contains(&format!(" {alias}]")), "{alias}: {help}");
        }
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
