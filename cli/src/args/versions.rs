//! The arguments of `gfs retain`, and the ids of versions.

use clap::{ArgGroup, Args};
use gfs_client::fs::VersionId;

use super::ClientSettings;
use crate::values::retention::RetentionEnd;
use crate::values::units::parse_switch;

const RETAIN_HELP: &str = "\
For files in a directory with `gfs set DIRECTORY lock=on`. Without flags, shows what protects them. UNTIL is a time from now, \
such as 30d or 7y, or a date in UTC, such as 2030-12-31.

Nobody can shorten a compliance retention or remove its version, not even an administrator.

Examples:
  gfs retain /vault/report.pdf --compliance 7y
  gfs retain '/vault/case-17/*' --legal-hold on
  gfs retain /vault/report.pdf --id e12 --clear --bypass-governance";

#[derive(Args, Debug)]
#[command(after_help = RETAIN_HELP, group = ArgGroup::new("retention"))]
pub(crate) struct Retain {
    /// Files, or patterns
    #[arg(required = true)]
    pub(crate) paths: Vec<String>,
    /// This version instead of the current one, as `gfs ls --versions` shows it
    #[arg(long, value_name = "ID", value_parser = parse_version_id)]
    pub(crate) id: Option<VersionId>,
    /// Keep the version so long, unless an administrator overrides that
    #[arg(long, value_name = "UNTIL", value_parser = RetentionEnd::parse, group = "retention")]
    pub(crate) governance: Option<RetentionEnd>,
    /// Keep the version so long, whatever anybody asks for
    #[arg(long, value_name = "UNTIL", value_parser = RetentionEnd::parse, group = "retention")]
    pub(crate) compliance: Option<RetentionEnd>,
    /// End the retention
    #[arg(long, group = "retention")]
    pub(crate) clear: bool,
    /// Keep the version until the hold is turned off again
    #[arg(long, value_name = "on|off", value_parser = parse_switch, hide_possible_values = true)]
    pub(crate) legal_hold: Option<bool>,
    /// For administrators: shorten, end or convert a governance retention
    #[arg(long, requires = "retention")]
    pub(crate) bypass_governance: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// Reads an id that `gfs ls --versions` or `gfs trash list` has printed.
pub(super) fn parse_version_id(text: &str) -> Result<VersionId, String> {
    text.parse()
        .map_err(|_| format!("{text:?} is not an id: write e12 or 12, d12 for a delete marker, or null"))
}
