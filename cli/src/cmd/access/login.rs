//! `gfs login`, `gfs logout` and `gfs whoami`

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{AccessMode, Gfs, Identity, Token, User, UserKind};
use gfs_client::tokens;

use crate::args::{Login, Logout, Plain, TopSettings};
use crate::cmd::access::user_and_invite::{self, UserJson};
use crate::config::CommandSettings;
use crate::connection::master_certificate;
use crate::connection::session::Session;
use crate::exit::{self, usage_error};
use crate::output::json::json_structs;
use crate::output::print_value;
use crate::output::results::AccessResult;
use crate::process::secret_input;
use crate::values::local_path;
use crate::values::owners::NameCache;

/// How long to wait for a newly started master to get its certificate. In an unsecured cluster, it never gets one.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(2);

/// The token with which somebody logs in.
pub(crate) struct NewLogin {
    pub(crate) token: Token,
    /// Whether making it has ended an older token of this user.
    has_replaced: bool,
}

pub(crate) async fn login(top: &TopSettings, args: &Login) -> Result<()> {
    let settings = CommandSettings::merge_without_login(top, &args.settings)?;
    let file = file_to_save_in(&settings)?;
    let NewLogin { token, has_replaced } = match &args.data {
        Some(data) => {
            let data = local_path::resolve_directory(data)?;
            let name = args.name.clone().unwrap_or_else(name_of_this_login);
            let masters = master_certificate::addresses(&data, &settings.masters)?;
            master_certificate::wait_for_certificate(&data, CERTIFICATE_TIMEOUT).await?;
            make_administrator(&data, &masters, &name, settings.timeout).await?
        }
        None => {
            let text = secret_input::ask_without_echo("Paste your token").await?;
            let token = Token::parse(&text).map_err(|error| {
                exit::error_with_advice(
                    exit::USAGE,
                    error,
                    "an administrator makes a token with `gfs user add NAME`",
                )
            })?;
            NewLogin { token, has_replaced: false }
        }
    };
    // Check a pasted token before it replaces one that works.
    let masters = if settings.masters.is_empty() { &token.masters } else { &settings.masters };
    let fs = Gfs::connect(masters).patience(settings.timeout).token(token.clone()).await?;
    let identity = fs.identity().await;
    fs.close().await;
    let identity = identity?;
    save_token(&file, &token)?;
    print_value(settings.json, &IdentityJson::new(&identity, Some(&file)), || {
        format!("{}\nthe token is in {}", describe(&identity), file.display())
    })?;
    if has_replaced { user_and_invite::await_end_of_old_token(&fs).await } else { Ok(()) }
}

pub(crate) fn file_to_save_in(settings: &CommandSettings) -> Result<PathBuf> {
    let file = settings.token_file.clone().or_else(tokens::user_file);
    file.ok_or_else(|| {
        usage_error("this user has no home directory in which to save the token: add --token-file FILE")
    })
}

pub(crate) fn save_token(file: &Path, token: &Token) -> Result<()> {
    tokens::save(file, token).with_context(|| format!("can't save the token in {}", file.display()))
}

/// The user name under which this login is registered: `USER@MACHINE`. Each operator and machine thus has its own
/// name, so a login does not replace others' tokens, and the audit log tells them apart.
pub(crate) fn name_of_this_login() -> String {
    let user = NameCache::default().user_name(Some(rustix::process::getuid().as_raw())).to_owned();
    let machine = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let plain = |name: &str| -> String {
        let letters = name.chars().take_while(|letter| *letter != '.').take(30);
        letters.map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect()
    };
    format!("{}@{}", plain(&user), plain(&machine))
}

/// Creates or replaces an administrator, and returns its token. Authenticates with the certificate of the master in
/// `data`.
pub(crate) async fn make_administrator(
    data: &Path,
    masters: &[String],
    name: &str,
    timeout: Duration,
) -> Result<NewLogin> {
    let environment = master_certificate::wait_for_certificate(data, timeout).await?;
    let fs = Gfs::connect(masters).patience(timeout).environment(&environment).await?;
    let token = replace_administrator(&fs, name).await;
    fs.close().await;
    token
}

async fn replace_administrator(fs: &Gfs, name: &str) -> Result<NewLogin> {
    let old = user_and_invite::find(fs, name).await?;
    let has_replaced = old.is_some();
    let mut administrator = match old {
        Some(other) if other.kind != UserKind::Admin => {
            let what = format!(
                "{name} exists, but is not an administrator: {}",
                user_and_invite::describe_rights(&other)
            );
            let step =
                format!("choose another --name, or run `gfs user add {name} --replace` for a new token");
            return Err(exit::error_with_advice(exit::EXISTS, what, step));
        }
        Some(administrator) => administrator,
        None => User::new(name, UserKind::Admin, 0, 0),
    };
    // This is the way back in after the token of the last administrator has expired.
    administrator.expires = None;
    Ok(NewLogin { token: fs.admin().replace_user(&administrator).await?, has_replaced })
}

pub(crate) fn logout(top: &TopSettings, args: &Logout) -> Result<()> {
    let settings = CommandSettings::merge_without_login(top, &args.settings)?;
    let file = file_to_save_in(&settings)?;
    let saved = tokens::TokenSource::Saved(vec![file.clone()]).candidates(&settings.masters)?;
    let meant = saved.tokens.first().filter(|_| saved.are_required || settings.masters.is_empty());
    let is_unwanted =
        |token: &Token| args.all || meant.is_some_and(|meant| meant.token.hash() == token.hash());
    let removed = tokens::remove(&file, is_unwanted).with_context(|| file.display().to_string())?;
    let shown = file.display();
    let result = AccessResult::LoggedOut { file: shown.to_string(), removed };
    print_value(settings.json, &result, || match removed {
        0 if saved.tokens.is_empty() => format!("{shown} has no token"),
        0 => format!("no token in {shown} is for these masters: --all removes all tokens"),
        1 => format!("removed the token from {shown}; copies of it stay valid until `gfs user remove`"),
        _ => format!(
            "removed {removed} tokens from {shown}; copies of them stay valid until `gfs user remove`"
        ),
    })
}

pub(crate) async fn whoami(session: &Session, _: &Plain) -> Result<()> {
    let identity = session.fs.identity().await?;
    session.print(&IdentityJson::new(&identity, None), || describe(&identity))
}

json_structs! {
    struct IdentityJson<'a> from (identity: &'a Identity, file: Option<&Path>) {
        user: Option<&'a String> = identity.user.as_ref().map(|user| &user.name),
        #[serde(flatten)]
        known: Option<UserJson<'a>> = identity.user.as_ref().map(UserJson::new),
        access: &'static str = identity.mode.name(),
        #[serde(skip_serializing_if = "Option::is_none")]
        file: Option<String> = file.map(|file| file.display().to_string()),
    }
}

fn describe(identity: &Identity) -> String {
    match (&identity.user, identity.mode) {
        (Some(user), _) => format!("you are {}: {}", user.name, user_and_invite::describe_rights(user)),
        (None, AccessMode::Open) => "you have no token, and need none: the cluster is unsecured".to_owned(),
        (None, _) => {
            "you have no token, and will need one when the cluster is secured: `gfs login`".to_owned()
        }
    }
}
