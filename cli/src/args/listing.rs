//! The arguments of `gfs ls`, `stat`, `find` and `du`.

use clap::{ArgAction, Args, ValueEnum};

use super::ClientSettings;
use crate::values::date::{TimeArgument, parse_date_or_path};
use crate::values::units::parse_bytes;

const LS_HELP: &str = "\
Dates are UTC. Owners and groups are shown by name if this machine knows them, and as - if nobody has set them.

Examples:
  gfs ls -lR /photos
  gfs ls -lt /logs | head                    the newest files
  gfs ls --versions /docs/report.pdf         also if the file is deleted
  gfs ls '/logs/2026-*'                      quote patterns, or the shell looks for local files";

#[derive(Args, Debug, Default)]
#[command(after_help = LS_HELP, disable_help_flag = true)]
pub(crate) struct Ls {
    /// Directories or files to list, or patterns
    #[arg(default_value = "/")]
    pub(crate) paths: Vec<String>,
    /// Show kind and mode, number of names, owner, group, size, time and name
    #[arg(short)]
    pub(crate) long: bool,
    /// Accepted as in `ls -la`: every name is listed anyway
    #[arg(short, short_alias = 'A', long, alias = "almost-all", hide = true)]
    pub(crate) all: bool,
    /// Accepted as in `ls -1`: names are on lines of their own anyway
    #[arg(short = '1', hide = true)]
    pub(crate) single: bool,
    /// List subdirectories, too
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
    /// Newest first
    #[arg(short = 't', overrides_with = "by_size")]
    pub(crate) by_time: bool,
    /// Largest first
    #[arg(short = 'S', overrides_with = "by_time")]
    pub(crate) by_size: bool,
    /// Reverse the order
    #[arg(short, long)]
    pub(crate) reverse: bool,
    /// Show sizes with units, such as 1.5G
    #[arg(short = 'h', long)]
    pub(crate) human_readable: bool,
    /// Show directories themselves, not their content
    #[arg(short, long)]
    pub(crate) directory: bool,
    /// List old versions and delete markers, too: id, state, time, size and name
    #[arg(long, conflicts_with_all = ["by_time", "by_size", "reverse", "directory"])]
    pub(crate) versions: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help, display_order = 1000)]
    pub(crate) help: Option<bool>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
#[command(after_help = "A symbolic link is shown itself, not what it points to. Dates are UTC.")]
pub(crate) struct Stat {
    /// Files or directories to show, or patterns
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// What `gfs find --type` looks for.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryType {
    /// Files
    #[value(name = "f", alias = "file")]
    File,
    /// Directories
    #[value(name = "d", alias = "directory")]
    Directory,
    /// Symbolic links
    #[value(name = "l", alias = "link")]
    Link,
    /// FIFOs
    #[value(name = "p", alias = "fifo")]
    Fifo,
    /// Sockets
    #[value(name = "s", alias = "socket")]
    Socket,
    /// Character devices
    #[value(name = "c")]
    CharacterDevice,
    /// Block devices
    #[value(name = "b")]
    BlockDevice,
}

const FIND_HELP: &str = "\
An entry is printed if all conditions hold. The masters search; nothing is asked of chunkservers.

Examples:
  gfs find /logs --name '*.log' --type f --size +1M --newer 7d
  gfs find /logs --older 30d --type f -0 | xargs -0r gfs rm";

#[derive(Args, Debug)]
#[command(after_help = FIND_HELP)]
pub(crate) struct Find {
    /// Directories to search, with everything below them, or patterns
    #[arg(default_value = "/")]
    pub(crate) paths: Vec<String>,
    /// Only names that match a pattern, such as '*.log'
    #[arg(long, value_name = "PATTERN")]
    pub(crate) name: Option<String>,
    /// Only files (f), directories (d), symbolic links (l), FIFOs (p), sockets (s) or devices (c, b)
    #[arg(long = "type", value_name = "TYPE,..", value_delimiter = ',', hide_possible_values = true)]
    pub(crate) types: Vec<EntryType>,
    /// Only files larger (+1M) or smaller (-1M) than this, or of exactly this size
    #[arg(long, value_name = "SIZE", allow_hyphen_values = true, value_parser = SizeRange::parse)]
    pub(crate) size: Option<SizeRange>,
    /// Only entries modified within this time, such as 7d, or later than a date or another file of the
    /// cluster
    #[arg(long, value_name = "TIME|DATE|PATH", value_parser = parse_date_or_path)]
    pub(crate) newer: Option<TimeArgument>,
    /// Only entries modified longer ago than this, such as 7d, or earlier than a date or another file of the
    /// cluster
    #[arg(long, value_name = "TIME|DATE|PATH", value_parser = parse_date_or_path)]
    pub(crate) older: Option<TimeArgument>,
    /// Search at most this many levels below PATH; 0 is PATH itself
    #[arg(long, value_name = "N", alias = "maxdepth")]
    pub(crate) max_depth: Option<u32>,
    /// Show the same columns as `ls -l`
    #[arg(short)]
    pub(crate) long: bool,
    /// End each path with NUL instead of a newline, for `xargs -0`
    #[arg(short = '0', long, conflicts_with = "long")]
    pub(crate) print0: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Smallest and largest length of the files that `find --size` selects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SizeRange {
    pub(crate) min: Option<u64>,
    pub(crate) max: Option<u64>,
}

impl SizeRange {
    fn parse(text: &str) -> Result<Self, String> {
        let none = |text: &str| format!("no file is smaller than {text}");
        // `find` accepts the suffix `c` for bytes.
        let text = text.strip_suffix('c').unwrap_or(text);
        if let Some(size) = text.strip_prefix('+') {
            return Ok(Self { min: Some(parse_bytes(size)?.saturating_add(1)), max: None });
        }
        if let Some(size) = text.strip_prefix('-') {
            let max = parse_bytes(size)?.checked_sub(1).ok_or_else(|| none(size))?;
            return Ok(Self { min: None, max: Some(max) });
        }
        let exact = Some(parse_bytes(text)?);
        Ok(Self { min: exact, max: exact })
    }
}

const DU_HELP: &str = "\
Shows lengths, not multiplied by the number of replicas, and without the trash. Directories keep these sums, so even a \
large tree takes no time.

Examples:
  gfs du -sh /photos
  gfs du -h -d 1 /                           the directories below / and the total";

#[derive(Args, Debug)]
#[command(after_help = DU_HELP, disable_help_flag = true)]
pub(crate) struct Du {
    /// Directories or files, or patterns
    #[arg(default_value = "/")]
    pub(crate) paths: Vec<String>,
    /// Show only the total of each PATH, not the directories below it
    #[arg(short, long, conflicts_with = "max_depth")]
    pub(crate) summarize: bool,
    /// Accepted as in `du -sb`: sizes are lengths in bytes anyway
    #[arg(short, long, hide = true)]
    pub(crate) bytes: bool,
    /// Show directories at most this many levels below PATH
    #[arg(short = 'd', long, value_name = "N")]
    pub(crate) max_depth: Option<u32>,
    /// Add old versions to the sizes. They count at the directory that has versions, and above it
    #[arg(long)]
    pub(crate) versions: bool,
    /// Show sizes with units, such as 1.5G
    #[arg(short = 'h', long)]
    pub(crate) human_readable: bool,
    /// Print help
    #[arg(long, action = ArgAction::Help, display_order = 1000)]
    pub(crate) help: Option<bool>,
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
    fn find_accepts_size_limits_like_gnu_find() {
        let range = |text| SizeRange::parse(text).map(|range| (range.min, range.max));
        assert_eq!(range("+1M"), Ok((Some((1 << 20) + 1), None)));
        assert_eq!(range("-1M"), Ok((None, Some((1 << 20) - 1))));
        assert_eq!(range("10"), Ok((Some(10), Some(10))));
        assert_eq!(range("+10c"), Ok((Some(11), None)));
        for bad in ["-0", "+", "1X", ""] {
            assert!(range(bad).is_err(), "{bad}");
        }
        let Command::Find(find) = parsed("gfs find /logs --size -1M --type f,d --newer 7d") else { panic!() };
        assert_eq!(find.size.unwrap().max, Some((1 << 20) - 1));
        assert_eq!(find.types, [EntryType::File, EntryType::Directory]);
    }

    #[test]
    fn flag_h_asks_for_sizes_with_units() {
        let Command::Ls(ls) = parsed("gfs ls -lhSrd /a") else { panic!() };
        assert!(ls.long && ls.human_readable && ls.by_size && ls.reverse && ls.directory);
        let Command::Ls(ls) = parsed("gfs ls -S -t") else { panic!() };
        assert!(ls.by_time && !ls.by_size, "the last one wins");
        let Command::Du(du) = parsed("gfs du -sh /a") else { panic!() };
        assert!(du.summarize && du.human_readable);
        let help = Cli::try_parse_from(["gfs", "ls", "--help"]).unwrap_err();
        assert_eq!(help.kind(), clap::error::ErrorKind::DisplayHelp);
    }
}
