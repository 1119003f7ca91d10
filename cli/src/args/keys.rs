//! The arguments of `gfs key`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{ClientSettings, Plain};
use crate::values::expiry::KeyExpiry;

const KEY_CREATE_HELP: &str = "\
A right is for a path of the cluster and everything below it. Without --read, --write, --manage and --policy, the key may do everything.
The secret can't be shown again. The masters store it unencrypted, because signatures can't be checked without it. Backups contain it, too.

Examples:
  gfs key create
  gfs key create --read /photos --write /photos/new
  gfs key create --manage /photos
  gfs key create --policy readonly.json
  gfs key create --user alice --expires with-user
  gfs key create --id backup --secret-file secret.txt --write /backups";

#[derive(Subcommand, Debug)]
pub(crate) enum Key {
    /// Make a key, and show its secret this one time
    Create(KeyCreate),
    /// List the keys and their rights
    List(Plain),
    /// Give a key other rights, another policy or another secret
    Change(KeyChange),
    /// Change when a key expires
    Renew(KeyRenew),
    /// Remove keys
    Remove(KeyRemove),
}

#[derive(Args, Debug)]
pub(crate) struct KeyRights {
    /// The key may read this path
    #[arg(long, value_name = "PATH")]
    pub(crate) read: Vec<String>,
    /// The key may read and write this path
    #[arg(long, value_name = "PATH")]
    pub(crate) write: Vec<String>,
    /// The key may write this path, and change the settings of its buckets: policies, CORS, lifecycles, versions
    #[arg(long, value_name = "PATH")]
    pub(crate) manage: Vec<String>,
    /// The key may do what this policy allows; JSON, as for a user of MinIO. With -, read the standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["read", "write", "manage"])]
    pub(crate) policy: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct KeySecret {
    /// Take the secret from this file. With -, read the standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) secret_file: Option<PathBuf>,
    /// Take the secret from the environment variable with this name
    #[arg(long, value_name = "NAME", conflicts_with = "secret_file")]
    pub(crate) secret_env: Option<String>,
}

#[derive(Args, Debug)]
#[command(after_help = KEY_CREATE_HELP)]
pub(crate) struct KeyCreate {
    #[command(flatten)]
    pub(crate) rights: KeyRights,
    /// The key acts for this user: owners and modes hold, too
    #[arg(long, value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// When the key expires: a time such as 90d, a date in UTC, with-user, or never
    #[arg(long, value_name = "WHEN", value_parser = KeyExpiry::parse)]
    pub(crate) expires: Option<KeyExpiry>,
    /// The id of the key [default: a random one]
    #[arg(long, value_name = "ID")]
    pub(crate) id: Option<String>,
    #[command(flatten)]
    pub(crate) secret: KeySecret,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

impl KeyCreate {
    /// Whether the command reads a file or a variable of the machine on which it runs.
    pub(crate) fn reads_local_input(&self) -> bool {
        self.rights.policy.is_some() || self.secret.secret_file.is_some() || self.secret.secret_env.is_some()
    }
}

const KEY_CHANGE_HELP: &str = "\
New rights or a new policy replace all former ones, in one step. The id, the user and the date stay. Gateways follow within five seconds.
A new secret invalidates the presigned URLs of the old one.

Examples:
  gfs key change backup --policy readwrite.json
  gfs key change backup --secret-file new-secret.txt";

#[derive(Args, Debug)]
#[command(after_help = KEY_CHANGE_HELP)]
pub(crate) struct KeyChange {
    /// Id of the key, as `gfs key list` shows it
    pub(crate) key: String,
    #[command(flatten)]
    pub(crate) rights: KeyRights,
    #[command(flatten)]
    pub(crate) secret: KeySecret,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

const KEY_RENEW_HELP: &str = "\
The secret stays the same. A key that has expired becomes valid again, with its presigned URLs. A time counts from now. \
Gateways before 0.12.0 refuse every key that has a date, and those before 0.16.0 every key that expires with-user.";

#[derive(Args, Debug)]
#[command(after_help = KEY_RENEW_HELP)]
pub(crate) struct KeyRenew {
    /// Id of the key, as `gfs key list` shows it
    pub(crate) key: String,
    /// When the key expires: a time such as 90d, a date in UTC, with-user, or never
    #[arg(long, value_name = "WHEN", value_parser = KeyExpiry::parse)]
    pub(crate) expires: KeyExpiry,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}

#[derive(Args, Debug)]
#[command(after_help = "Gateways accept a removed key for five seconds more.")]
pub(crate) struct KeyRemove {
    /// Ids of the keys, as `gfs key list` shows them
    #[arg(required = true)]
    pub(crate) keys: Vec<String>,
    #[command(flatten)]
    pub(crate) settings: ClientSettings,
}
