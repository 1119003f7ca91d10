//! The arguments of `gfs hadoop`.

use clap::{Args, Subcommand};

use super::ClientSettings;

const CONFIG_HELP: &str = "\
The settings name all masters of the cluster, for gfs://NAME/ and for gfs:///. They contain no token.

Examples:
  gfs hadoop config >> \"$SPARK_HOME/conf/spark-defaults.conf\"
  gfs hadoop config --xml > core-site.xml";

#[derive(Subcommand, Debug)]
pub(crate) enum Hadoop {
    /// Print the settings with which Spark and Hadoop use gfs:// paths
    Config(HadoopConfig),
}

#[derive(Args, Debug)]
#[command(after_help = CONFIG_HELP)]
pub(crate) struct HadoopConfig {
    /// The cluster's name in paths: gfs://NAME/
    #[arg(long, default_value = "main", value_parser = parse_name)]
    pub(crate) name: String,
    /// Print them for core-site.xml instead of spark-defaults.conf
    #[arg(long)]
    pub(crate) xml: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

/// The limit of a label in a host name.
const NAME_BYTES_MAX: usize = 63;

/// Hadoop needs a name that Java takes for a host.
fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.trim_matches('-') == text
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    match is_valid {
        true => Ok(text.to_owned()),
        false => {
            Err(format!("use up to {NAME_BYTES_MAX} letters and digits, with hyphens only between them"))
        }
    }
}
