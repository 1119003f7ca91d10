//! The arguments of `gfs ui`.

use std::path::PathBuf;

use clap::Args;
use gfs_gateway::Network;
use gfs_page::PublicUrl;

use crate::args::common_flags::ClientSettings;

const WEB_UI_HELP: &str = "\
Prints a link, and serves the web UI until Ctrl-C. The link works once: the browser that opens it gets your rights. \
Other machines need HTTPS, unless your token is that of a monitor, which can only look.

With --login the address is fixed, and each user of a secured cluster logs in with their own token.

Examples:
  gfs ui
  gfs ui --listen 127.0.0.1:7080                      a fixed port, for ssh -L 7080:127.0.0.1:7080
  gfs ui --listen admin.example.com:7443 --tls-cert admin.pem
  gfs ui --login --listen :7443 --tls-cert ui.pem     for a team
  gfs ui --listen :7080 --token-file wall.token       a wall screen, with the token of a monitor";

#[derive(Args, Debug)]
#[command(after_help = WEB_UI_HELP)]
pub(crate) struct WebUi {
    /// HOST:PORT, or :PORT for every address of this machine [default: a free port of 127.0.0.1; with --login, 7080]
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<String>,
    /// Serve many users, who log in with their tokens
    #[arg(long)]
    pub(crate) login: bool,
    /// The address that browsers use, if it is that of a proxy or has another name
    #[arg(long, value_name = "URL", requires = "login")]
    pub(crate) url: Option<PublicUrl>,
    /// Addresses or ranges of the proxies whose X-Forwarded-For names the client, for the log and the limit on failed logins
    #[arg(long, value_name = "RANGE,..", value_delimiter = ',', requires = "login", value_parser = |text: &str| text.trim().parse::<Network>())]
    pub(crate) proxies: Vec<Network>,
    /// Speak HTTPS with this certificate and its chain, in PEM; it is read again when it changes
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The key of --tls-cert, in PEM [default: the same file]
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// The directory whose subdirectories are the buckets: the --root of the gateways
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) buckets: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
