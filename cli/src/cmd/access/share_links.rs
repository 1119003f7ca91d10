//! `gfs share list` and `gfs share revoke`

use anyhow::Result;
use gfs_client::fs::{LinkSecret, ShareLink};
use gfs_proto::text::escape_controls;

use crate::args::{Share, ShareList, ShareRevoke, TopSettings};
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, failed_with};
use crate::files::remote_path::normalize_path;
use crate::output::json::json_structs;
use crate::output::results::AccessResult;
use crate::values::date::{show_date_from_ms, to_unix_ms};

pub(crate) async fn run(top: &TopSettings, args: Share) -> Result<()> {
    match args {
        Share::List(args) => run_connected(top, &args.settings, list, &args).await,
        Share::Revoke(args) => run_connected(top, &args.settings, revoke, &args).await,
    }
}

json_structs! {
    struct LinkJson<'a> from (link: &'a ShareLink) {
        id: &'a str = &link.id,
        path: &'a str = &link.path,
        user: &'a str = &link.user,
        key: Option<&'a str> = link.key.as_deref(),
        paused: Option<&'a str> = link.paused.as_deref(),
        created_ms: u64 = to_unix_ms(link.created),
        expires_ms: u64 = to_unix_ms(link.expires),
    }
}

async fn list(session: &Session, args: &ShareList) -> Result<()> {
    session.fs.share_links(&normalize_path(&args.path)).await?.iter().try_for_each(|link| {
        session.print(&LinkJson::new(link), || escape_controls(&as_line(link)).to_string())
    })
}

fn as_line(link: &ShareLink) -> String {
    let maker = link.key.as_ref().map_or_else(|| link.user.clone(), |key| format!("the key {key}"));
    let paused = link.paused.as_ref().map(|why| format!("  PAUSED: {why}")).unwrap_or_default();
    let until = show_date_from_ms(to_unix_ms(link.expires));
    format!("{}  until {until}  by {maker}  {}{paused}", link.id, link.path)
}

/// The id of the link with this URL; or else the text itself.
fn id_in(typed: &str) -> String {
    typed
        .split('/')
        .find_map(|part| LinkSecret::parse(part).ok())
        .map_or_else(|| typed.to_owned(), |link| link.id())
}

/// Revokes the other links too if one has ended already.
async fn revoke(session: &Session, args: &ShareRevoke) -> Result<()> {
    let mut outcome = Ok(());
    for id in args.ids.iter().map(|typed| id_in(typed.trim())) {
        match session.fs.revoke_share_link(&id).await {
            Ok(()) => session.print(&AccessResult::LinkRevoked { id: &id, revoked: true }, || {
                format!("the link {id} is revoked")
            })?,
            Err(error) if failed_with!(error, NotFound) => {
                outcome = outcome.and(Err(exit::with_advice(error, "`gfs share list` shows the links")));
            }
            Err(error) => outcome = outcome.and(Err(error.into())),
        }
    }
    outcome
}
