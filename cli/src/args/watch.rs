//! The arguments of `gfs top` and `gfs notify`.

use std::time::Duration;

use clap::Args;
use gfs_client::fs::{Finding, Light};

use crate::args::ClientSettings;
use crate::values::units::{parse_duration, parse_number, parse_timeout};

const TOP_HELP: &str = "\
Shows the failing health checks, the throughput and the servers, those with a fault first. \
It goes on while there is no leader. q or Ctrl-C \
ends it. Without a terminal, or with --json, it prints one overview after the other.

Examples:
  gfs top
  gfs top --json --count 1";

#[derive(Args, Debug)]
#[command(after_help = TOP_HELP)]
pub(crate) struct Top {
    /// Time between two overviews
    #[arg(long, value_name = "TIME", value_parser = parse_interval, default_value = "2s")]
    pub(crate) interval: Duration,
    /// End after this many overviews
    #[arg(long, short = 'n', value_name = "N", value_parser = parse_number::<u64>)]
    pub(crate) count: Option<u64>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    match parse_timeout(text) {
        Err(_) if text.trim() == "0" || parse_duration(text).is_ok() => {
            Err("the interval must be greater than 0: write 1s or more (the leading master updates the status once a second)"
                .to_owned())
        }
        parsed => parsed,
    }
}

const NOTIFY_HELP: &str = "\
Runs until it is stopped, and reports each health check that fails, changes its color or recovers; at its start, those that are \
failing. It also reports when no leader answers, so run it on a machine without a master. The token of a monitor is enough. \
An announced maintenance is not reported.

A report is one object of JSON. Its field `text` is what Slack and Mattermost show. A command gets the JSON on its standard \
input, and the variables GFS_TEXT, GFS_HEADLINE and GFS_COLOR. A report that fails is repeated. Without --url and --run, \
reports are printed.

Examples:
  GFS_NOTIFY_URL=https://chat.example.org/hooks/SECRET gfs notify --test
  gfs notify --run 'echo \"$GFS_TEXT\" | mail -s \"$GFS_HEADLINE\" root'";

#[derive(Args, Debug)]
#[command(after_help = NOTIFY_HELP)]
pub(crate) struct Notify {
    /// Post each report to this webhook. Other users can see arguments, so put a secret address into the variable
    /// [env: GFS_NOTIFY_URL]
    #[arg(long, value_name = "URL", conflicts_with = "run")]
    pub(crate) url: Option<String>,
    /// Run this shell command for each report
    #[arg(long, value_name = "COMMAND")]
    pub(crate) run: Option<String>,
    /// Report a change when it has lasted this long, so that the restart of a server wakes nobody
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "30s")]
    pub(crate) after: Duration,
    /// Don't report this kind of health check, or only not for one subject, as in `old_backup` or `disk_failed:s3`. Can be
    /// repeated
    #[arg(long, value_name = "KIND[:SUBJECT]", value_parser = Mute::parse)]
    pub(crate) mute: Vec<Mute>,
    /// Also report the present state at the start and then this often, to show that the notifier is running
    #[arg(long, value_name = "TIME", value_parser = parse_heartbeat)]
    pub(crate) heartbeat: Option<Duration>,
    /// Send one report of the present state, and end
    #[arg(long)]
    pub(crate) test: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

fn parse_heartbeat(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("the interval must be greater than 0: write a time such as 1d".to_owned()),
        period => Ok(period),
    }
}

/// Health checks that `gfs notify` does not report.
#[derive(Clone, Debug)]
pub(crate) struct Mute {
    light: Light,
    subject: Option<String>,
}

impl Mute {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (kind, subject) =
            text.split_once(':').map_or((text, None), |(kind, subject)| (kind, Some(subject)));
        let light = Light::from_name(kind).ok_or_else(|| {
            let kinds: Vec<_> = Light::ALL.iter().map(|light| light.name()).collect();
            format!("no such kind of health check: write one of {}", kinds.join(", "))
        })?;
        Ok(Self { light, subject: subject.map(str::to_owned) })
    }

    pub(crate) fn covers(&self, finding: &Finding) -> bool {
        finding.is(self.light) && self.subject.as_ref().is_none_or(|subject| *subject == finding.subject)
    }
}
