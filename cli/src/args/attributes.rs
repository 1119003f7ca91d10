//! The arguments of `gfs chmod`, `chown`, `touch`, `truncate`, `set` and `tag`.

use clap::{ArgAction, Args};

use super::ClientSettings;
use crate::values::date::{TimeArgument, parse_date};
use crate::values::entry_setting::Setting;
use crate::values::mode::ModeChange;

use crate::values::owners::Ownership;
use crate::values::units::parse_bytes;

const CHMOD_HELP: &str = "\
The mode is stored and shown, and `get -p` restores it. A secured cluster enforces it for users; in an unsecured one only `gfs mount` does.

Examples:
  gfs chmod 640 /docs/report.pdf
  gfs chmod -R u+rwX,go-w /docs              X: directories, and files that can be executed";

#[derive(Args, Debug)]
#[command(after_help = CHMOD_HELP)]
pub(crate) struct Chmod {
    /// Octal, such as 755, or changes, such as u+rwx,go-w
    #[arg(value_parser = ModeChange::parse, allow_hyphen_values = true)]
    pub(crate) mode: ModeChange,
    /// Files or directories, or patterns
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Include everything below a directory, except symbolic links
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const CHOWN_HELP: &str = "\
The cluster stores numbers. Names are looked up on this machine.

Examples:
  gfs chown -R alice:staff /photos
  gfs chown :staff /photos                   only the group
  gfs chown 1000:1000 /photos";

#[derive(Args, Debug)]
#[command(after_help = CHOWN_HELP, disable_help_flag = true)]
pub(crate) struct Chown {
    /// Names or numbers: OWNER, OWNER:GROUP or :GROUP
    #[arg(value_name = "OWNER:GROUP", value_parser = Ownership::parse)]
    pub(crate) owner: Ownership,
    /// Files or directories, or patterns
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Include everything below a directory; symbolic links are changed, not their targets
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    /// Change a symbolic link, not what it points to
    #[arg(short = 'h', long)]
    pub(crate) no_dereference: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help, display_order = 1000)]
    pub(crate) help: Option<bool>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const TOUCH_HELP: &str = "\
DATE is 2026-12-31, '2026-12-31 23:59:59', 2026-12-31T23:59:59+01:00, or @ and seconds since 1970; without an offset it \
is UTC. A time such as 3d means that long ago.

Examples:
  gfs touch /jobs/done
  gfs touch -d 2026-12-31 /report.pdf";

#[derive(Args, Debug)]
#[command(after_help = TOUCH_HELP)]
pub(crate) struct Touch {
    /// Files or directories, or patterns; a missing file is created
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// Don't create missing files
    #[arg(short = 'c', long)]
    pub(crate) no_create: bool,
    /// Set this date instead of the present time
    #[arg(short, long, value_name = "DATE", value_parser = parse_date)]
    pub(crate) date: Option<TimeArgument>,
    /// Copy the times from this file or directory of the cluster instead of using the present time
    #[arg(short, long, value_name = "PATH", conflicts_with = "date")]
    pub(crate) reference: Option<String>,
    /// Set only the access time
    #[arg(short = 'a')]
    pub(crate) accessed: bool,
    /// Set only the modification time
    #[arg(short = 'm')]
    pub(crate) modified: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const TRUNCATE_HELP: &str = "\
Bytes that are added are zeros. Bytes that are cut off are lost at once: they don't go to the trash.

Examples:
  gfs truncate -s 0 /log
  gfs truncate -s -1M /log                   without its last MiB";

#[derive(Args, Debug)]
#[command(after_help = TRUNCATE_HELP)]
pub(crate) struct Truncate {
    /// Files, or patterns; a missing file is created
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// New length, such as 10M; +10M adds to the present length, -10M takes away from it
    #[arg(short, long, value_name = "SIZE", required = true, allow_hyphen_values = true, value_parser = NewLength::parse)]
    pub(crate) size: NewLength,
    /// Don't create missing files
    #[arg(short = 'c', long)]
    pub(crate) no_create: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// The argument of `truncate --size`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NewLength {
    Exactly(u64),
    More(u64),
    Less(u64),
}

impl NewLength {
    fn parse(text: &str) -> Result<Self, String> {
        if let Some(more) = text.strip_prefix('+') {
            return parse_bytes(more).map(Self::More);
        }
        match text.strip_prefix('-') {
            Some(less) => parse_bytes(less).map(Self::Less),
            None => parse_bytes(text).map(Self::Exactly),
        }
    }

    /// The new length of a file of `present` bytes. A negative result becomes 0, as in `truncate`.
    pub(crate) fn applied_to(self, present: u64) -> u64 {
        match self {
            Self::Exactly(length) => length,
            Self::More(more) => present.saturating_add(more),
            Self::Less(less) => present.saturating_sub(less),
        }
    }
}

const SET_HELP: &str = "\
Settings:
  replication=N      replicas of a file; of a directory: of files that are stored in it
  trash=TIME         how long deleted files stay in the trash, such as 7d; 0s: not at all
  code=K+M           store the cold chunks below a directory as K data and M parity shards; none turns them back
  after=TIME         with a code: a chunk is cold if it has not been written for this long; at first 1d
  racks=N            with a code: the shards must survive N lost racks; by default as many as the replicas
  max-bytes=SIZE     most bytes in the files of a directory, such as 10TiB; none for no limit
  max-entries=N      most files and directories below a directory; none for no limit
  versions=on        a directory keeps replaced and removed files as old versions; suspended or off ends that
  lock=on            files in a directory can't be changed; for administrators, on an empty directory, and for good
  retention=MODE:TIME     how long a locked directory keeps new files: governance:30d, compliance:7y or none
  longest-retention=TIME  the longest compliance retention in a locked directory; at first ten years
  expire=DAYS        the objects of a bucket expire so long after their last change, such as 30d; off for never
  private=on         new entries in a directory, such as buckets, are closed to other users; for administrators
  public=read        everybody may read the objects of a bucket through S3, without a key; off for nobody

A directory passes replication, trash and code on to everything below it that has no value of its own; `default` takes the own \
value away. Lengths count for max-bytes, not replicas. For the users of a secured cluster, the trash counts for both limits.

Examples:
  gfs set /logs                              show the settings, and what counts for the limits
  gfs set /logs replication=2 trash=1d       for files that are stored from now on
  gfs set -R /logs replication=2             also for those that are there
  gfs set /archive code=4+2 after=30d        half the space of three replicas
  gfs set /home/alice max-bytes=100GiB
  gfs set /vault lock=on retention=compliance:30d";

#[derive(Args, Debug)]
#[command(after_help = SET_HELP)]
pub(crate) struct Set {
    /// File or directory, or a pattern
    pub(crate) path: String,
    /// Settings to change; without any, the present settings are shown
    #[arg(value_name = "SETTING=VALUE", value_parser = Setting::parse)]
    pub(crate) changes: Vec<Setting>,
    /// Also change everything that the directory already contains
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const TAG_HELP: &str = "\
S3 clients see both, and lifecycle rules can select files by their tags. A file has at most ten tags. A write to the file \
resets its content type.

Examples:
  gfs tag /photos/cat.jpg                    show the content type and the tags
  gfs tag /photos/cat.jpg album=pets --remove draft
  gfs tag /site/feed --content-type application/json";

#[derive(Args, Debug)]
#[command(after_help = TAG_HELP)]
pub(crate) struct Tag {
    /// The file
    pub(crate) path: String,
    /// Tags to set; the others stay
    #[arg(value_name = "NAME=VALUE")]
    pub(crate) tags: Vec<String>,
    /// Remove this tag; may be repeated
    #[arg(long, value_name = "NAME")]
    pub(crate) remove: Vec<String>,
    /// Set the content type, such as text/plain
    #[arg(long, value_name = "TYPE")]
    pub(crate) content_type: Option<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::super::{Cli, Command};
    use super::*;

    fn parsed(line: &str) -> Command {
        Cli::try_parse_from(line.split(' ')).unwrap().command
    }

    #[test]
    fn modes_that_start_with_a_minus_are_not_flags() {
        for line in ["gfs chmod -w /a /b", "gfs chmod -rwx /a /b", "gfs chmod go-w /a /b"] {
            let Command::Chmod(chmod) = parsed(line) else { panic!() };
            assert_eq!((chmod.paths.len(), chmod.recursive), (2, false), "{line}");
        }
        for line in ["gfs chmod -R u+x /a", "gfs chmod u+x -R /a", "gfs chmod u+x /a -R"] {
            let Command::Chmod(chmod) = parsed(line) else { panic!() };
            assert!(chmod.recursive && chmod.paths == ["/a"], "{line}");
        }
    }

    #[test]
    fn chown_h_changes_the_link_and_not_its_target() {
        let Command::Chown(chown) = parsed("gfs chown -h 1:2 /link") else { panic!() };
        assert!(chown.no_dereference);
    }

    #[test]
    fn truncate_accepts_relative_lengths() {
        let size = |line| {
            let Command::Truncate(truncate) = parsed(line) else { panic!("{line}") };
            truncate.size
        };
        assert_eq!(size("gfs truncate -s 10M /a"), NewLength::Exactly(10 << 20));
        assert_eq!(size("gfs truncate -s +1K /a").applied_to(5), 1029);
        assert_eq!(size("gfs truncate -s -1K /a").applied_to(5), 0);
        assert_eq!(size("gfs truncate --size=-2 /a").applied_to(5), 3);
    }

    #[test]
    fn set_takes_settings_after_the_path() {
        let Command::Set(set) = parsed("gfs set /logs replication=2 trash=1d") else { panic!() };
        assert_eq!((set.path.as_str(), set.changes.len()), ("/logs", 2));
        assert!(Cli::try_parse_from(["gfs", "set", "/logs", "replicas=2"]).is_err());
    }
}
