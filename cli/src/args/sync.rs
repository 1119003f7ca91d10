//! The arguments of `gfs sync`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};

use super::ClientSettings;
use crate::values::units::{parse_bytes, parse_number};

const SYNC_HELP: &str = "\
SOURCE and TARGET are directories: a local path, gfs:///PATH in the usual cluster, or gfs://HOST:PORT,../PATH in any cluster.
TARGET gets the content of SOURCE, with or without a / at the end. A file is copied if its length or time differs.
Modes, owners, times, symbolic and hard links, special files and extended attributes (user.*) are kept. What can't be kept is \
reported.
If the command was interrupted or failed, run it again: it skips files that are complete.

Examples:
  gfs sync ./photos gfs:///photos
  gfs sync --delete --dry-run gfs:///photos ./copy
  gfs sync --exclude '*.tmp' --bwlimit 50MB gfs:///photos gfs://standby:7000/photos";

#[derive(Args, Debug)]
#[command(after_help = SYNC_HELP)]
pub(crate) struct SyncTrees {
    /// The directory to read
    pub(crate) source: OsString,
    /// The directory to change; it is made if it is missing
    pub(crate) target: OsString,
    /// Remove what the source lacks: at the end, and only if nothing has failed
    #[arg(long)]
    pub(crate) delete: bool,
    /// Like --delete, but before the copies, so that they have room
    #[arg(long)]
    pub(crate) delete_before: bool,
    /// Like --delete, even if that removes more than half of the target's entries
    #[arg(long)]
    pub(crate) delete_most: bool,
    /// List the changes, and make none
    #[arg(short = 'n', long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) filters: FilterFlags,
    /// Leave out what is below mount points and metadata volumes
    #[arg(short = 'x', long)]
    pub(crate) one_file_system: bool,
    /// Times that differ by at most so many seconds are equal; FAT and exFAT need 1 or 2
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = parse_number::<u32>)]
    pub(crate) modify_window: u32,
    /// Exit with 24 if entries changed or vanished during the run
    #[arg(long)]
    pub(crate) strict: bool,
    /// If TARGET is the root of a cluster, give it the owner and mode of SOURCE too
    #[arg(long)]
    pub(crate) change_root: bool,
    /// Accepted as for rsync: attributes and links are always kept
    #[arg(short, long = "archive")]
    _archive: bool,
    /// Compare the content of files instead of their times
    #[arg(short, long)]
    pub(crate) checksum: bool,
    /// Bytes to read from the source in a second, such as 50MB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    pub(crate) bwlimit: Option<u64>,
    /// Files to transfer at the same time
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// List each change
    #[arg(short, long)]
    pub(crate) verbose: bool,
    /// No progress and no summary
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// File with the token for the source's cluster [default: as --token-file]
    #[arg(long, value_name = "FILE")]
    pub(crate) source_token_file: Option<PathBuf>,
    /// File with the token for the target's cluster [default: as --token-file]
    #[arg(long, value_name = "FILE")]
    pub(crate) target_token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum FilterFlag {
    Exclude,
    Include,
    ExcludeFrom,
}

impl FilterFlag {
    const ALL: [Self; 3] = [Self::Exclude, Self::Include, Self::ExcludeFrom];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Exclude => "exclude",
            Self::Include => "include",
            Self::ExcludeFrom => "exclude-from",
        }
    }

    fn to_arg(self) -> Arg {
        let (value, help) = match self {
            Self::Exclude => (
                "PATTERN",
                "Neither copy nor remove what matches, such as '*.tmp', cache/ or /build; can be repeated",
            ),
            Self::Include => {
                ("PATTERN", "Don't let a later --exclude leave out what matches; can be repeated")
            }
            Self::ExcludeFrom => {
                ("FILE", "Exclude the pattern on each line of a file, or of the standard input with -")
            }
        };
        Arg::new(self.name())
            .long(self.name())
            .value_name(value)
            .help(help)
            .action(ArgAction::Append)
            .value_parser(value_parser!(OsString))
    }
}

/// The flags in the order of the command line, which clap's derived code would forget.
#[derive(Debug)]
pub(crate) struct FilterFlags(pub(crate) Vec<(FilterFlag, OsString)>);

impl Args for FilterFlags {
    fn augment_args(command: Command) -> Command {
        command.args(FilterFlag::ALL.map(FilterFlag::to_arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for FilterFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut by_position = std::collections::BTreeMap::new();
        for flag in FilterFlag::ALL {
            let values = matches
                .get_many::<OsString>(flag.name())
                .into_iter()
                .flatten()
                .map(|value| (flag, value.clone()));
            by_position.extend(matches.indices_of(flag.name()).into_iter().flatten().zip(values));
        }
        Ok(Self(by_position.into_values().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

/// Refuses a number without a unit: `rsync` reads it as KiB, and other flags of gfs as bytes.
pub(super) fn parse_bandwidth(text: &str) -> Result<u64, String> {
    match text.trim().parse::<u64>() {
        Ok(number @ 1..) => Err(format!("add a unit, as in {number}KiB")),
        Ok(0) | Err(_) => parse_bytes(text.trim_end_matches("/s")),
    }
}
