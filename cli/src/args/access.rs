//! The arguments of `gfs login`, `logout`, `whoami`, `user`, `invite` and `access`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::{AccessApply, AccessExport, ClientSettings, Plain};
use crate::values::expiry::Expiry;
use crate::values::owners::find_group;

const LOGIN_HELP: &str = "\
Asks for a token, or reads it from the standard input, and saves it in ~/.config/gfs/token or in the file of --token-file. \
Commands and programs find it there. Without --masters, commands use the cluster of the last login.

Whoever can read the directory of a master is an administrator: --data makes a new token, also if all others are lost. It \
replaces the one that an earlier login under the same name has made.

Examples:
  gfs login
  gfs login --token-file /etc/gfs/token < token-of-this-machine
  gfs login --data /srv/gfs-master";

#[derive(Args, Debug)]
#[command(after_help = LOGIN_HELP)]
pub(crate) struct Login {
    /// Become an administrator through the directory of a master on this machine
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// With --data: the administrator's name, which no other kind of user may have [default: USER@MACHINE]
    #[arg(long, requires = "data")]
    pub(crate) name: Option<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const LOGOUT_HELP: &str = "\
Removes the token for --masters, or that of the last login, from ~/.config/gfs/token or from the file of --token-file. \
Copies of it stay valid: `gfs user remove` revokes a token.";

#[derive(Args, Debug)]
#[command(after_help = LOGOUT_HELP)]
pub(crate) struct Logout {
    /// Remove the tokens of all clusters
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Subcommand, Debug)]
pub(crate) enum User {
    /// Make a user, and print its token
    Add(UserAdd),
    /// List the users
    List(Plain),
    /// Change when a user's token expires
    Renew(UserRenew),
    /// Refuse a user's token and S3 keys until `gfs user enable`, end its sessions, and revoke its share links
    Disable(UserName),
    /// Accept the token and S3 keys of a disabled user again
    Enable(UserName),
    /// Remove a user: its token is refused from its next call on
    Remove(UserName),
}

const USER_ADD_HELP: &str = "\
The token is printed once: the cluster keeps only its hash. A plain user has the ids of the account with this name on this \
machine, unless flags give them.

With --replace, a user keeps what no flag changes. A flag for another kind makes the user anew, and so does --uid \
without such a flag: it makes a plain user. Only --no-directory ends a confinement, and only --expires changes the date.

Examples:
  gfs user add alice                         alice then runs `gfs login`
  gfs user add bob --uid 1001 --gid 1001 --groups staff,2000
  gfs user add carol --expires 90d
  gfs user add web --host --root --directory /sites/web
  (umask 077; gfs user add nightly --backup > nightly.token)
  gfs user add alice --replace               a new token; the old one is revoked";

#[derive(Args, Debug)]
#[command(after_help = USER_ADD_HELP)]
pub(crate) struct UserAdd {
    /// The user's name
    pub(crate) name: String,
    /// An administrator, who may do everything
    #[arg(long, group = "kind")]
    pub(crate) admin: bool,
    /// A machine whose mount serves all its users with ids from 1000 on
    #[arg(long, group = "kind")]
    pub(crate) host: bool,
    /// With --host: also root and the other ids below 1000
    #[arg(long, requires = "host", conflicts_with_all = ["admin", "gateway", "monitor", "backup"])]
    pub(crate) root: bool,
    /// An S3 gateway
    #[arg(long, group = "kind")]
    pub(crate) gateway: bool,
    /// A monitor, which reads the status and metrics, but no files
    #[arg(long, group = "kind")]
    pub(crate) monitor: bool,
    /// A program that makes backups and reads the status, but no files
    #[arg(long, group = "kind")]
    pub(crate) backup: bool,
    /// For a plain user or a host: the token reaches only this directory of the cluster
    #[arg(long, value_name = "PATH", conflicts_with_all = ["admin", "gateway", "monitor", "backup"])]
    pub(crate) directory: Option<String>,
    /// With --replace: the new token is not confined to a directory
    #[arg(long, requires = "replace", conflicts_with = "directory")]
    pub(crate) no_directory: bool,
    /// The owner of the user's files
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..i64::from(u32::MAX)))]
    pub(crate) uid: Option<u32>,
    /// The group of the user's files, as name or number [default: the account's, or the same as --uid]
    #[arg(long, value_name = "GROUP", value_parser = find_group)]
    pub(crate) gid: Option<u32>,
    /// Further groups, as names or numbers
    #[arg(long, value_name = "GROUP,..", value_delimiter = ',', value_parser = find_group)]
    pub(crate) groups: Option<Vec<u32>>,
    /// No further groups
    #[arg(long, conflicts_with = "groups")]
    pub(crate) no_groups: bool,
    /// When the token expires: a time such as 90d, a date in UTC, or never
    #[arg(long, value_name = "WHEN", value_parser = Expiry::parse)]
    pub(crate) expires: Option<Expiry>,
    /// If the user exists, give it a new token, and revoke the old one
    #[arg(long)]
    pub(crate) replace: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const USER_RENEW_HELP: &str = "\
The token stays the same, so mounts and locks are not interrupted. A token that has expired becomes valid again. A time \
counts from now. For a new secret, use `gfs user add NAME --replace`.

Example:
  gfs user renew alice --expires 90d";

#[derive(Args, Debug)]
#[command(after_help = USER_RENEW_HELP)]
pub(crate) struct UserRenew {
    /// The user, as `gfs user list` shows it
    pub(crate) name: String,
    /// When the token expires: a time such as 90d, a date in UTC, or never
    #[arg(long, value_name = "WHEN", value_parser = Expiry::parse)]
    pub(crate) expires: Expiry,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
pub(crate) struct UserName {
    /// The user, as `gfs user list` shows it
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum InvitedRole {
    /// Masters and shadows, which get all keys of the cluster
    Master,
    /// Chunkservers
    Chunkserver,
}

const INVITE_HELP: &str = "\
An invitation lets servers join for 24 hours. Each needs it only for its first start. `gfs access end-invitations` \
revokes all invitations early.

Examples:
  gfs invite chunkserver
  gfs chunkserver --data /disk1/gfs --listen 10.0.0.5:7100 --invited      on the new machine; asks for it";

#[derive(Args, Debug)]
#[command(after_help = INVITE_HELP)]
pub(crate) struct Invite {
    /// Who may join
    pub(crate) role: InvitedRole,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Access {
    /// Show who can read a file or directory, and why
    Who(AccessWho),
    /// Print users, keys, policies and buckets as an access file
    Export(AccessExport),
    /// Make users, keys, policies and buckets as an access file describes them
    Apply(AccessApply),
    /// Allow share links, or revoke all of them and refuse new ones
    ShareLinks(AccessShareLinks),
    /// Give an unsecured cluster its keys, so that it can be secured
    Prepare(AccessPrepare),
    /// Show whether the cluster is secured, and who still comes without credentials
    Status(Plain),
    /// Secure the cluster: require authentication, by mTLS for servers and by tokens for clients
    #[command(name = "secure", visible_alias = "close")]
    Close(AccessSecure),
    /// Serve everybody again; certificates and tokens stay
    #[command(name = "unsecure", visible_alias = "open")]
    Open(Plain),
    /// Choose whether file data between clients and chunkservers is encrypted
    Data(AccessData),
    /// Invalidate all chunk access tokens at once
    #[command(name = "rotate-chunk-tokens", visible_alias = "renew-passes")]
    RenewPasses(Plain),
    /// Revoke all invitations, and the certificates of chunkservers that have not joined
    EndInvitations(Plain),
    /// Rotate the cluster's certificate authority (CA)
    #[command(name = "rotate-ca", visible_alias = "renew-ca")]
    RenewCa(AccessRotateCa),
    /// Print the cluster's CA certificate as PEM, for Prometheus and S3 clients
    Ca(Plain),
}

const WHO_HELP: &str = "\
Lists the users, S3 keys, policies and share links through which a file can be read, or a directory be listed, and whether \
it is public. It needs the token of an administrator.

Examples:
  gfs access who /payroll/2026.csv
  gfs access who --all /payroll              also says why the others can't";

#[derive(Args, Debug)]
#[command(after_help = WHO_HELP)]
pub(crate) struct AccessWho {
    /// The file or directory
    pub(crate) path: String,
    /// Also list the users, keys and links that can't read it
    #[arg(long)]
    pub(crate) all: bool,
    /// The directory whose subdirectories are the buckets, as for `gfs gateway`
    #[arg(long, value_name = "PATH", default_value = "/")]
    pub(crate) root: String,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Switch {
    /// Users can make share links, as in a new cluster
    On,
    /// All share links are revoked for good, and nobody can make one
    Off,
}

#[derive(Args, Debug)]
pub(crate) struct AccessShareLinks {
    /// Whether there are share links
    pub(crate) switch: Switch,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const PREPARE_HELP: &str = "\
Run it on the machine of a master, while all masters and shadows run. It lists all servers and asks whether they are yours: each of them then gets a \
certificate. You are logged in as an administrator. Clients without a token go on working, except for `gfs backup`.

Example:
  gfs access prepare --data /srv/gfs-master";

#[derive(Args, Debug)]
#[command(after_help = PREPARE_HELP)]
pub(crate) struct AccessPrepare {
    /// Directory of a running master on this machine
    #[arg(long, value_name = "DIR")]
    pub(crate) data: PathBuf,
    /// Accept the servers without asking
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const SECURE_HELP: &str = "\
Refused while `gfs access status` names a server without a certificate, or a client that came without a token in the last \
day. Connections without credentials end at once. `gfs access unsecure` is the way back.";

#[derive(Args, Debug)]
#[command(after_help = SECURE_HELP)]
pub(crate) struct AccessSecure {
    /// Lock out the servers and clients that `gfs access status` names
    #[arg(long)]
    pub(crate) anyway: bool,
    /// Lock out the clients that `gfs access status` names, but no server
    #[arg(long, conflicts_with = "anyway")]
    pub(crate) lock_out_clients: bool,
    /// Serve /metrics without a token
    #[arg(long)]
    pub(crate) open_metrics: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Transport {
    /// Encrypted, as in a new cluster
    Tls,
    /// Faster, but whoever listens on the network can read and change the data
    Plain,
}

#[derive(Args, Debug)]
pub(crate) struct AccessData {
    /// How data travels
    pub(crate) transport: Transport,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const ROTATE_CA_HELP: &str = "\
Adds a new CA. Servers fetch certificates of it, and clients add it to their token files. The old one counts until \
--finish, or for 30 days. --finish waits for running programs, and revokes all invitations. It is refused while a user has \
not used its token since the rotation began: any command with that token is enough.

Examples:
  gfs access rotate-ca
  gfs access status                          names who lacks the new CA
  gfs access rotate-ca --finish";

#[derive(Args, Debug)]
#[command(after_help = ROTATE_CA_HELP)]
pub(crate) struct AccessRotateCa {
    /// Stop trusting the old CA
    #[arg(long)]
    pub(crate) finish: bool,
    /// With --finish: lock out at once all that `gfs access status` names, also servers and running programs
    #[arg(long, requires = "finish")]
    pub(crate) anyway: bool,
    /// With --finish: lock out the users that `gfs access status` names, but no server and no running program
    #[arg(long, requires = "finish", conflicts_with = "anyway")]
    pub(crate) lock_out_clients: bool,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
