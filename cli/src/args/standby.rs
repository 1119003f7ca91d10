//! The arguments of `gfs standby`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand, value_parser};

use super::sync::parse_bandwidth;
use super::{ClientSettings, Plain};
use crate::values::units::parse_duration;

pub(super) const STANDBY_HELP: &str = "\
A standby is a second cluster with complete copies of directories of the primary, and of its users, S3 keys and bucket settings. \
All three commands need an administrator. See docs/run/standby.md.";

#[derive(Subcommand, Debug)]
pub(crate) enum Standby {
    /// Copy directories to the standby, again and again
    Run(Box<StandbyRun>),
    /// Show how old the standby's last complete copy is; exit with 1 if the next one is overdue
    Status(Plain),
    /// Make the standby the primary, with its last complete copy
    Promote(StandbyPromote),
}

const RUN_HELP: &str = "\
Each run makes a snapshot of each directory, and sends the files that differ. Only a run that has sent all of a directory makes a \
complete copy of it. A failed run is reported, and the next one continues. Runs take turns, also those of other machines.

Examples:
  gfs standby run --from primary:7000 --to standby:7000 /data /home
  gfs standby run --from primary:7000 --to standby:7000 --buckets --once";

#[derive(Args, Debug)]
#[command(after_help = RUN_HELP, group = ArgGroup::new("what").required(true).multiple(true))]
pub(crate) struct StandbyRun {
    /// The directories to copy
    #[arg(group = "what", value_name = "DIR")]
    pub(crate) directories: Vec<String>,
    /// Copy all buckets, also those that are made later
    #[arg(long, group = "what")]
    pub(crate) buckets: bool,
    /// The masters of the primary
    #[arg(long, required = true, value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) from: Vec<String>,
    /// The masters of the standby
    #[arg(long, required = true, value_name = "ADDR,..", value_delimiter = ',')]
    pub(crate) to: Vec<String>,
    /// Time from the start of one run to the start of the next
    #[arg(long, value_name = "TIME", default_value = "15min", value_parser = parse_interval)]
    pub(crate) every: Duration,
    /// Make one run, and exit with its result
    #[arg(long)]
    pub(crate) once: bool,
    /// Complete copies that the standby keeps
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u16).range(1..=1000))]
    pub(crate) keep: u16,
    /// Age of the last complete copy at which `status` and the alert report it [default: four times --every]
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    pub(crate) max_age: Option<Duration>,
    /// Go on even if the last copy has a directory that this command doesn't name
    #[arg(long)]
    pub(crate) drop_others: bool,
    /// The directory whose subdirectories are the buckets, as for `gfs gateway`
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) root: String,
    /// Bytes to read from the primary in a second, such as 50MB [default: no limit]
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    pub(crate) bwlimit: Option<u64>,
    /// Files to transfer at the same time
    #[arg(short, long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u16).range(1..=256))]
    pub(crate) jobs: u16,
    /// Print only failures
    #[arg(short, long)]
    pub(crate) quiet: bool,
    /// File with the token for the primary [default: as --token-file]
    #[arg(long, value_name = "FILE")]
    pub(crate) from_token_file: Option<PathBuf>,
    /// File with the token for the standby [default: as --token-file]
    #[arg(long, value_name = "FILE")]
    pub(crate) to_token_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(366 * 86_400);
    Some(parse_duration(text)?)
        .filter(|time| allowed.contains(time))
        .ok_or_else(|| "write a time from 1s to 366d".to_owned())
}

const PROMOTE_HELP: &str = "\
Give the masters of the standby. The command needs no primary, and doesn't stop it: stop all programs that write there first.
If the standby has one of the directories already, the files that it never sent are kept aside. After an interruption, run the \
command again, before any program uses the standby.

Example:
  gfs standby promote --masters standby:7000";

#[derive(Args, Debug)]
#[command(after_help = PROMOTE_HELP)]
pub(crate) struct StandbyPromote {
    /// An older copy, by the name that `gfs standby status` lists
    #[arg(long, value_name = "NAME")]
    pub(crate) copy: Option<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
