//! The flags that all user commands share.

use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Arg, Args};

use crate::args::layers::settings;
use crate::values::units::{parse_duration, parse_timeout};

/// Flags before the command. A flag after the command wins over the same flag here.
#[derive(Args, Debug, Default)]
#[command(mut_args = with_variable)]
pub(crate) struct TopSettings {
    #[command(flatten)]
    pub(crate) flags: ClientSettings,
}

impl Deref for TopSettings {
    type Target = ClientSettings;

    fn deref(&self) -> &ClientSettings {
        &self.flags
    }
}

/// Lets a flag before the command read the variable that its help names. A flag after the command must not read
/// it, because the variable would then win over the flag before the command.
fn with_variable(flag: Arg) -> Arg {
    // An empty variable counts as unset, but clap's parser of paths would refuse it.
    let path_or_empty = OsStringValueParser::new().map(PathBuf::from);
    match flag.get_id().as_str() {
        "masters" => flag.env("GFS_MASTERS").hide_env(true),
        "config" => flag.env("GFS_CONFIG").hide_env(true).value_parser(path_or_empty),
        "token_file" => flag.env("GFS_TOKEN_FILE").hide_env(true).value_parser(path_or_empty),
        _ => flag,
    }
}

settings! {
    /// The settings of every user command.
    #[derive(Args, Clone, Debug, Default)]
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
        /// File with the token for a secured cluster [default: ~/.config/gfs/token, /etc/gfs/token] [env: GFS_TOKEN_FILE]
        #[arg(long, value_name = "FILE")]
        pub(crate) token_file: Option<PathBuf>,
    }
}

/// A command that has only the flags of all user commands.
#[derive(Args, Debug)]
pub(crate) struct Plain {
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Maximum age of answers with `--read-from shadow`, if no age is given.
const MAX_AGE_DEFAULT: Duration = Duration::from_secs(10);

/// Which masters answer commands that only read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadFrom {
    /// How old an answer may be. Zero: only the leader answers.
    pub(crate) max_age: Duration,
}

/// Reads `leader`, `shadow` or `shadow:30s`.
fn parse_read_from(text: &str) -> Result<ReadFrom, String> {
    let text = text.trim().to_ascii_lowercase();
    let max_age = match text.split_once(':') {
        None if text == "leader" => Duration::ZERO,
        None if text == "shadow" => MAX_AGE_DEFAULT,
        Some(("shadow", age)) => parse_duration(age)?,
        None | Some(_) => return Err("write leader, shadow or shadow:MAX_AGE, such as shadow:30s".to_owned()),
    };
    Ok(ReadFrom { max_age })
}

/// The form of a server's log lines.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

pub(crate) fn parse_log_format(text: &str) -> Result<LogFormat, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("write text or json; to set the log level, use RUST_LOG or `gfs log`".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn read_from_accepts_a_maximum_age() {
        let seconds = |text| parse_read_from(text).map(|from| from.max_age.as_secs());
        assert_eq!((seconds("leader"), seconds("shadow"), seconds("shadow:1min")), (Ok(0), Ok(10), Ok(60)));
        assert_eq!((seconds(" LEADER"), seconds("Shadow: 1m")), (Ok(0), Ok(60)));
        for bad in ["", "follower", "shadow:", "shadow:5", "leader:5s"] {
            assert!(seconds(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_flags_before_the_command_read_variables() {
        let variables = |command: &clap::Command| -> Vec<String> {
            let names = command.get_arguments().filter_map(Arg::get_env);
            names.map(|name| name.display().to_string()).collect()
        };
        let gfs = Cli::command();
        assert_eq!(variables(&gfs), ["GFS_MASTERS", "GFS_CONFIG", "GFS_TOKEN_FILE"]);
        assert_eq!(variables(gfs.find_subcommand("ls").unwrap()), [""; 0]);
        Cli::command().try_get_matches_from(["gfs", "--config=", "--token-file=", "ls"]).unwrap();
    }
}
