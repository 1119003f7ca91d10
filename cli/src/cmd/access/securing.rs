//! `gfs access ..`

use std::io::{IsTerminal, Write};
use std::path::Path;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gfs_client::ClusterDetails;
use gfs_client::fs::{AccessChange, AccessMode, AccessStatus, ServerAccess, Stranger};
use gfs_output::Authority;
use gfs_proto::id::{MasterId, ServerId, shorten_server_id};
use gfs_proto::text::{escape_controls, show_rough_duration};

use crate::args::{Access, AccessPrepare, Plain, Switch, TopSettings, Transport};
use crate::cmd::access::{access_file, login, who_can_read};
use crate::config::CommandSettings;
use crate::connection::master_certificate;
use crate::connection::session::{Session, run_connected};
use crate::exit::{self, usage_error};
use crate::output::json::{json_structs, to_millis};
use crate::output::print_value;
use crate::output::results::AccessResult;
use crate::process::secret_input;
use crate::values::local_path;

/// Characters per line of PEM (RFC 7468).
const PEM_LINE: usize = 64;

pub(crate) async fn run(top: &TopSettings, args: Access) -> Result<()> {
    let (settings, change) = match args {
        Access::Who(args) => return run_connected(top, &args.settings, who_can_read::run, &args).await,
        Access::Export(args) => return access_file::export(top, &args).await,
        Access::Apply(args) => return access_file::apply(top, &args).await,
        Access::ShareLinks(args) => (args.settings, AccessChange::ShareLinks(args.switch == Switch::On)),
        Access::Prepare(args) => return prepare(top, &args).await,
        Access::Status(args) => return run_connected(top, &args.settings, print_status, &args).await,
        Access::Ca(args) => return run_connected(top, &args.settings, print_ca_certificates, &args).await,
        Access::Close(args) if args.lock_out_clients => {
            (args.settings, AccessChange::CloseDespiteClients { open_metrics: args.open_metrics })
        }
        Access::Close(args) => {
            (args.settings, AccessChange::Close { open_metrics: args.open_metrics, anyway: args.anyway })
        }
        Access::Open(args) => (args.settings, AccessChange::Open),
        Access::Data(args) => (args.settings, AccessChange::PlainData(args.transport == Transport::Plain)),
        Access::RenewPasses(args) => (args.settings, AccessChange::RenewPasses),
        Access::EndInvitations(args) => (args.settings, AccessChange::EndInvitations),
        Access::RenewCa(args) if args.lock_out_clients => {
            (args.settings, AccessChange::FinishRenewalDespiteClients)
        }
        Access::RenewCa(args) if args.finish => {
            (args.settings, AccessChange::FinishRenewal { anyway: args.anyway })
        }
        Access::RenewCa(args) => (args.settings, AccessChange::RenewAuthority),
    };
    run_connected(top, &settings, apply_change, &change).await
}

#[expect(clippy::wildcard_enum_match_arm, reason = "later releases of the SDK may have more changes")]
async fn apply_change(session: &Session, change: &AccessChange) -> Result<()> {
    let mut was_secured = false;
    if matches!(change, AccessChange::Close { .. } | AccessChange::CloseDespiteClients { .. }) {
        refuse_to_lock_out_the_caller(session).await?;
        was_secured = session.fs.identity().await?.mode == AccessMode::Closed;
    }
    if matches!(change, AccessChange::FinishRenewal { .. } | AccessChange::FinishRenewalDespiteClients)
        && session.fs.identity().await?.authorities.len() == 1
    {
        let text = "the cluster has only one CA, which stays; `gfs access rotate-ca` begins a rotation";
        return session.print(&AccessResult::Rotation { renewing: false }, || text.to_owned());
    }
    session.fs.admin().change_access(*change).await?;
    let (value, text) = match *change {
        AccessChange::Close { open_metrics, .. } | AccessChange::CloseDespiteClients { open_metrics } => (
            AccessResult::Secured { access: "closed", open_metrics },
            match (was_secured, open_metrics) {
                (true, true) => "the cluster stays secured; /metrics needs no token",
                (true, false) => "the cluster stays secured; /metrics needs a token",
                (false, _) => {
                    "the cluster is secured; `gfs access unsecure` undoes that\n\
             replace all S3 keys (`gfs key list`): until now everybody could read their secrets\n\
             make a new backup now (`gfs backup FILE`): an older one brings back an unsecured cluster"
                }
            },
        ),
        AccessChange::Open => (
            AccessResult::Unsecured { access: "prepared" },
            "the cluster serves everybody; certificates and tokens stay, and `gfs access secure` secures it again",
        ),
        AccessChange::PlainData(true) => (
            AccessResult::PlainData { plain_data: true },
            "clients exchange file data without TLS: whoever listens on the network can read and change it",
        ),
        AccessChange::PlainData(false) => {
            (AccessResult::PlainData { plain_data: false }, "file data travels through TLS")
        }
        AccessChange::ShareLinks(true) => {
            (AccessResult::ShareLinks { share_links: true }, "users can make share links")
        }
        AccessChange::ShareLinks(false) => (
            AccessResult::ShareLinks { share_links: false },
            "all share links are revoked, and nobody can make new ones",
        ),
        AccessChange::RenewPasses => (
            AccessResult::Renewed { renewed: "passes" },
            "all chunk access tokens are revoked; clients fetch new ones",
        ),
        AccessChange::EndInvitations => (
            AccessResult::Ended { ended: "invitations" },
            "all invitations are revoked; servers that have joined stay: `gfs server list` and `gfs master list` show them",
        ),
        AccessChange::RenewAuthority => (
            AccessResult::Rotation { renewing: true },
            "the cluster has a new CA beside the old one; give others the output of `gfs access ca` again\n\
             `gfs access status` shows who lacks it, and `gfs access rotate-ca --finish` retires the old one",
        ),
        AccessChange::FinishRenewal { .. } | AccessChange::FinishRenewalDespiteClients => (
            AccessResult::Rotation { renewing: false },
            "the old CA is retired\nmake a new backup now (`gfs backup FILE`): an older one brings it back",
        ),
        other => {
            return Err(usage_error(format!("internal error: no command exists for the change {other:?}")));
        }
    };
    if *change == AccessChange::RenewAuthority {
        // Connect once more: connecting adds the new certificate authority to the operator's token file.
        session.settings.connect().await?.close().await;
    }
    session.print(&value, || text.to_owned())
}

#[expect(clippy::wildcard_enum_match_arm, reason = "all other modes have keys")]
async fn refuse_to_lock_out_the_caller(session: &Session) -> Result<()> {
    let identity = session.fs.identity().await?;
    let (what, step) = match identity.mode {
        _ if identity.user.is_some() => return Ok(()),
        AccessMode::Open => (
            "the cluster has no keys yet",
            "`gfs access prepare --data DIR` on the machine of a master makes them",
        ),
        _ => (
            "you have no token, and would be locked out",
            "`gfs login` saves one; on the machine of a master, `gfs login --data DIR` makes one",
        ),
    };
    Err(exit::error_with_advice(exit::DENIED, what, step))
}

async fn prepare(top: &TopSettings, args: &AccessPrepare) -> Result<()> {
    let data = local_path::resolve_directory(&args.data)?;
    let mut settings = CommandSettings::merge_without_login(top, &args.settings)?;
    let file = login::file_to_save_in(&settings)?;
    settings.masters = master_certificate::addresses(&data, &settings.masters)?;
    let session = Session::connect_as_master(settings.clone(), &data).await?;
    if session.fs.identity().await?.mode == AccessMode::Closed {
        return Err(usage_error("the cluster is secured already: to log in, run `gfs login --data DIR`"));
    }
    let details = session.fs.admin().partial_cluster_details().await?;
    if !args.yes {
        confirm_servers(&details).await?;
    }
    let servers: Vec<ServerId> =
        details.status.servers.iter().map(|server| ServerId::from_raw(server.id)).collect();
    prepare_with_proof(&session, &data, &servers).await?;
    // Drop this session: it has no token, so the cluster would record its further calls as unauthenticated.
    drop(session);

    let name = login::name_of_this_login();
    let token = login::make_administrator(&data, &settings.masters, &name, settings.timeout).await;
    let token = token.context("the cluster's keys were created, but the login failed (to try the login again, run `gfs login --data DIR`)")?.token;
    login::save_token(&file, &token)?;
    let servers: Vec<u64> = servers.iter().map(|server| server.raw()).collect();
    let file = file.display().to_string();
    print_value(
        settings.json,
        &AccessResult::Prepared { access: "prepared", servers: &servers, user: &name, file: &file },
        || {
            format!(
                "the cluster has its keys, and still serves everybody; only `gfs backup` needs a token from now on, and a key (`gfs backup-key`)\n\
             you are the administrator {name}; the token is in {file}\n\
             next: a token for each person and program (`gfs user add`), `gfs access status`, `gfs access secure`"
            )
        },
    )
}

async fn confirm_servers(details: &ClusterDetails) -> Result<()> {
    let status = &details.status;
    let of_volumes = details.volumes.iter().flat_map(|volume| {
        let name = format!("a master of the volume {}", escape_controls(&volume.path));
        volume.addresses.iter().map(move |address| (name.clone(), address))
    });
    let masters = status
        .masters
        .iter()
        .map(|master| (MasterId::from_raw(master.id).name().to_string(), &master.address));
    let servers =
        status.servers.iter().map(|server| (ServerId::from_raw(server.id).to_string(), &server.address));
    for (name, address) in masters.chain(of_volumes).chain(servers) {
        exit::print_to_stderr(&format!("  {:<22} {name}", escape_controls(address)));
    }
    if std::io::stdin().is_terminal() {
        write!(std::io::stderr(), "Each of these servers gets a certificate. Are they all yours? [yes/no] ")
            .ok();
    }
    let answer = tokio::task::spawn_blocking(|| secret_input::first_line(std::io::stdin().lock())).await??;
    if ["y", "yes"].contains(&answer.to_ascii_lowercase().as_str()) {
        return Ok(());
    }
    let step = "if all listed servers are yours, answer yes or add --yes; otherwise first remove the others with `gfs master remove` and `gfs server forget`";
    Err(exit::error_with_advice(exit::OTHER, "nothing was changed", step))
}

/// Prepares the cluster to be secured. The caller proves that it is the operator by creating a file in the master's data
/// directory.
async fn prepare_with_proof(session: &Session, data: &Path, servers: &[ServerId]) -> Result<()> {
    let proof = gfs_proto::access::random_secret()?;
    let path = gfs_proto::access::proof_path(data, &proof);
    std::fs::File::create_new(&path)
        .with_context(|| format!("can't write in {}: run this as the master's Unix user", data.display()))?;
    let prepared = session.fs.admin().prepare_access(&proof, servers).await;
    std::fs::remove_file(&path).with_context(|| path.display().to_string())?;
    let step = "--data must be the directory of a running master of this cluster";
    prepared.map_err(|error| exit::advise!(error, Denied => step))
}

async fn print_status(session: &Session, _: &Plain) -> Result<()> {
    let status = session.fs.admin().access_status().await?;
    session.print(&StatusJson::new(&status), || status_as_text(&status))
}

/// Describes in one line who may use the cluster, and the next step towards securing it.
#[expect(clippy::wildcard_enum_match_arm, reason = "later modes are no less secure")]
pub(crate) fn describe_mode(mode: AccessMode) -> &'static str {
    match mode {
        AccessMode::Open => {
            "unsecured: whoever reaches a server can do everything (`gfs access prepare` begins to secure the cluster)"
        }
        AccessMode::Prepared => {
            "unsecured, and prepared to be secured: callers without a token can do almost everything (`gfs access secure`)"
        }
        _ => "secured: servers need a certificate, and clients a token",
    }
}

json_structs! {
    struct ServerJson<'a> from (server: &'a ServerAccess) {
        name: &'a str = &server.name,
        address: &'a str = &server.address,
        problem: Option<&'a str> = server.problem.as_deref(),
        readable_by_others: bool = server.readable_by_others,
    }

    struct StrangerJson<'a> from (stranger: &'a Stranger) {
        address: &'a str = &stranger.address,
        last_call: &'a str = &stranger.last_call,
        calls: u64 = stranger.calls,
        age_ms: Option<u64> = to_millis(stranger.age),
    }

    struct StatusJson<'a> from (status: &'a AccessStatus) {
        access: &'static str = status.mode.name(),
        open_metrics: bool = status.open_metrics,
        plain_data: bool = status.plain_data,
        renewing: bool = status.is_renewing,
        servers: Vec<ServerJson<'a>> = status.servers.iter().map(ServerJson::new).collect(),
        strangers: Vec<StrangerJson<'a>> = status.strangers.iter().map(StrangerJson::new).collect(),
        outdated_users: &'a [String] = &status.outdated_users,
        share_links: bool = status.share_links,
    }
}

fn status_as_text(status: &AccessStatus) -> String {
    let mut lines = vec![describe_mode(status.mode).to_owned()];
    if status.mode == AccessMode::Open {
        return lines.concat();
    }
    let notes = [
        (status.plain_data, "clients exchange file data without TLS (`gfs access data tls`)"),
        (status.open_metrics, "/metrics needs no token"),
        (!status.share_links, "share links are turned off (`gfs access share-links on`)"),
        (status.is_renewing, "a new CA is about to replace the old one (`gfs access rotate-ca --finish`)"),
    ];
    lines.extend(notes.into_iter().filter(|(holds, _)| *holds).map(|(_, note)| note.to_owned()));
    lines.push("servers:".to_owned());
    let width = status.servers.iter().map(|server| server.address.len()).max().unwrap_or_default();
    let name =
        status.servers.iter().map(|server| shorten_server_id(&server.name).len()).max().unwrap_or_default();
    lines.extend(status.servers.iter().map(|server| {
        let state = server.problem.as_deref().unwrap_or("ready");
        let readable = if server.readable_by_others {
            "; other users can read its directory: `chmod 700` it"
        } else {
            ""
        };
        format!("  {:<name$} {:<width$}  {state}{readable}", shorten_server_id(&server.name), server.address)
    }));
    lines.push(match status.strangers.is_empty() {
        true => "no client came without a token".to_owned(),
        false => "clients that came without a token:".to_owned(),
    });
    let width = status.strangers.iter().map(|stranger| stranger.address.len()).max().unwrap_or_default();
    lines.extend(status.strangers.iter().map(|stranger| {
        let ago = show_rough_duration(stranger.age);
        format!(
            "  {:<width$}  {} calls, the last {ago} ago: {}",
            stranger.address, stranger.calls, stranger.last_call
        )
    }));
    if !status.outdated_users.is_empty() {
        lines.push(format!("users whose tokens lack the new CA: {}", status.outdated_users.join(", ")));
        lines.push(
            "  running programs add it by themselves; for other tokens: `gfs whoami --token-file FILE`"
                .to_owned(),
        );
    }
    lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
}

async fn print_ca_certificates(session: &Session, _: &Plain) -> Result<()> {
    let identity = session.fs.identity().await?;
    if identity.authorities.is_empty() {
        let what = "the cluster is unsecured, and has no certificate authority";
        let step = "`gfs access prepare --data DIR` on the machine of a master makes one";
        return Err(exit::error_with_advice(exit::NOT_FOUND, what, step));
    }
    let pem = identity.authorities.iter().map(|der| as_pem(der)).collect::<Vec<_>>().join("\n");
    session.print(&Authority { pem: format!("{pem}\n") }, || pem)
}

fn as_pem(der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(PEM_LINE / 4 * 3).map(|bytes| STANDARD.encode(bytes)).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use gfs_client::fs::{ServerAccess, Stranger};

    use super::*;

    #[test]
    fn status_names_everybody_who_would_be_locked_out() {
        let (mut status, mut server, mut stranger) =
            (AccessStatus::default(), ServerAccess::default(), Stranger::default());
        assert!(status_as_text(&status).contains("gfs access prepare"));
        (server.name, server.problem, server.readable_by_others) =
            ("s7".into(), Some("too old".into()), true);
        (stranger.address, stranger.calls, stranger.last_call) = ("10.0.0.9".into(), 12, "Look\n".into());
        (status.mode, status.servers, status.strangers) =
            (AccessMode::Prepared, vec![server], vec![stranger]);
        status.outdated_users = vec!["ann".into()];
        let text = status_as_text(&status);
        for part in ["s7", "too old", "chmod 700", "10.0.0.9  12 calls", r"Look\n", "CA: ann"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(StatusJson::new(&status).strangers[0].calls, 12);
    }

    #[test]
    fn pem_has_lines_of_64_letters() {
        let lengths: Vec<usize> = as_pem(&[7; 100]).lines().map(str::len).collect();
        assert_eq!(lengths, [27, 64, 64, 8, 25]);
    }
}
