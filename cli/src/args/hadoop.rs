//! The arguments of `gfs hadoop`.

use clap::{Args, Subcommand};

use super::ClientSettings;

const CONFIG_HELP: &str = "\
The settings name all masters of the cluster, and contain no token.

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
    /// Print them for core-site.xml instead of spark-defaults.conf
    #[arg(long)]
    pub(crate) xml: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
