//! Connections between gates and clients, with real TLS.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gfs_transport::Environment;
use gfs_transport::net::{Connection, Net, TcpNet};
use gfs_transport::tls::token_net;
use gfs_types::access::{
    Caller, Confinement, Credential, Fingerprint, Invitation, Mode, Role, ServerIdentity, Token, User,
    UserKind, secured_error, table,
};
use gfs_types::id::{EntryId, Uuid};
use gfs_types::time::UnixMs;
use gfs_types::{Error, pb};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::certificate::{CertificateAuthority, PrivateKey, sign_chain};
use super::*;
use crate::heartbeat_link::HeartbeatLink;

fn policy(ca: &CertificateAuthority, mode: Mode) -> pb::AccessPolicy {
    let authorities = vec![ca.fingerprint().to_bytes()];
    pb::AccessPolicy { serial: 1, mode: mode.to_wire(), authorities, ..Default::default() }
}

async fn gate_at(ca: &CertificateAuthority, role: Role, mode: Mode, signed: UnixMs) -> Arc<Gate> {
    let gate = Gate::in_memory(&Environment::real());
    let key = PrivateKey::generate().unwrap();
    let uuid = Uuid::from_bytes([1; 16]);
    let chain = sign_chain(std::slice::from_ref(ca), role, uuid, &key.public_key().unwrap(), signed);
    gate.set_certificates(&key, chain.unwrap(), policy(ca, mode)).await.unwrap();
    gate
}

async fn gate(ca: &CertificateAuthority, role: Role, mode: Mode) -> Arc<Gate> {
    gate_at(ca, role, mode, Environment::real().clock.wall()).await
}

fn token_of(ca: &CertificateAuthority) -> Token {
    let contact =
        pb::ClusterContact { masters: Vec::new(), authorities: vec![ca.certificate.clone().into()] };
    Token::generate().unwrap().with_contact(&contact)
}

/// Both ends of a connection from this network to this gate.
async fn connect(net: &dyn Net, gate: &Gate) -> std::io::Result<(Connection, Connection)> {
    let mut listener = TcpNet.listen("127.0.0.1:0").await?;
    let address = listener.local_address()?.to_string();
    let opened = async {
        let mut connection = net.connect(&address).await?;
        connection.write_all(b"GFSD").await?;
        connection.flush().await.map(|()| connection)
    };
    let accepted = async {
        loop {
            if let Ok((connection, _)) = gate.accept(listener.accept().await?).await {
                return Ok(connection);
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), async { tokio::try_join!(opened, accepted) }).await?
}

#[tokio::test]
async fn only_masters_of_its_cluster_see_a_token() {
    let ours = CertificateAuthority::generate().unwrap();
    let other = CertificateAuthority::generate().unwrap();
    let token = token_of(&ours);
    let net = token_net(Arc::new(TcpNet), vec![token_of(&other), token.clone()], Some("alice")).unwrap();
    let (_, accepted) = connect(&*net, &*gate(&ours, Role::Master, Mode::Closed).await).await.unwrap();
    let expected = Credential::Secret { hash: token.hash(), acting_for: Some("alice".into()) };
    assert_eq!((accepted.credential(), net.token()), (&expected, Some(token)));
    let (_, accepted) = connect(&*net, &*gate(&ours, Role::Chunkserver, Mode::Closed).await).await.unwrap();
    assert_eq!(accepted.credential(), &Credential::None);
    assert!(connect(&*net, &*gate(&other, Role::Master, Mode::Closed).await).await.is_err());
    assert!(connect(&*net, &Gate::in_memory(&Environment::real())).await.is_err(), "no fall back");
}

#[tokio::test]
async fn expired_certificates_stop_clients_but_not_servers() {
    let ca = CertificateAuthority::generate().unwrap();
    let now = Environment::real().clock.wall();
    let last_year = UnixMs::from_raw(now.raw() - 365 * 24 * 3_600_000);
    let old = gate_at(&ca, Role::Master, Mode::Closed, last_year).await;
    assert!(old.needs_new_certificates(now) && !old.needs_new_certificates(last_year));
    let (_, accepted) = connect(&*old.net(Arc::new(TcpNet)), &old).await.unwrap();
    assert!(matches!(old.identify(accepted.credential()), Ok(Caller::Server(_))));
    let client = token_net(Arc::new(TcpNet), vec![token_of(&ca)], None).unwrap();
    assert!(connect(&*client, &old).await.unwrap_err().to_string().contains("this machine's clock"));
}

#[tokio::test]
async fn servers_fall_back_only_until_they_are_secured() {
    let ca = CertificateAuthority::generate().unwrap();
    let uncertified = Gate::in_memory(&Environment::real());
    let server = gate(&ca, Role::Master, Mode::Prepared).await;
    let net = server.net(Arc::new(TcpNet));
    let (mut opened, _accepted) = connect(&*net, &uncertified).await.unwrap();
    let (_opened, mut accepted) = connect(&TcpNet, &server).await.unwrap();
    assert!(!opened.is_encrypted());
    server.set_policy(policy(&ca, Mode::Closed)).await.unwrap();
    assert!(opened.read_u64().await.is_err() && accepted.read_u64().await.is_err());
    assert!(connect(&*net, &uncertified).await.is_err());
}

#[tokio::test]
async fn revocation_reaches_connections_that_are_open() {
    let ca = CertificateAuthority::generate().unwrap();
    let master = gate(&ca, Role::Master, Mode::Closed).await;
    let server = gate(&ca, Role::Chunkserver, Mode::Closed).await;
    let (_, accepted) = connect(&*server.net(Arc::new(TcpNet)), &master).await.unwrap();
    assert!(master.identify(accepted.credential()).is_ok());
    let revoked = vec![server.key().unwrap().public_key().unwrap().fingerprint().to_bytes()];
    master.set_policy(pb::AccessPolicy { revoked, ..policy(&ca, Mode::Closed) }).await.unwrap();
    assert!(master.identify(accepted.credential()).is_err());
    assert!(connect(&*master.net(Arc::new(TcpNet)), &server).await.is_err());
}

#[tokio::test]
async fn used_invitation_does_not_bring_an_ended_ca_back() {
    let environment = Environment::real();
    let [old, new] = [(); 2].map(|()| CertificateAuthority::generate().unwrap());
    let gate = gate(&old, Role::Chunkserver, Mode::Closed).await;
    let contact =
        pb::ClusterContact { masters: Vec::new(), authorities: vec![old.certificate.clone().into()] };
    let [used, fresh] = [(); 2].map(|()| Invitation::generate().unwrap().with_contact(&contact));
    gate.note_used_invitation(&used).await.unwrap();
    assert!(!gate.is_outdated(&used));
    gate.set_policy(policy(&new, Mode::Closed)).await.unwrap();
    let (role, uuid) = (Role::Chunkserver, Uuid::from_bytes([1; 16]));
    let applicant = Applicant { role, uuid, cluster: String::new(), masters: Vec::new() };
    let refused = enroll(&gate, &environment, &applicant, Some(&used), &used.authorities).await.unwrap_err();
    assert!(refused.to_string().contains("from before a rotation"), "{refused}");
    assert!(!gate.is_outdated(&fresh), "a restored cluster invites with its old CA");
}

/// Whether the connection has been ended on this side. Nothing is waiting to be read.
async fn has_ended(connection: &mut Connection) -> bool {
    futures::FutureExt::now_or_never(connection.read_u8()).is_some_and(|read| read.is_err())
}

#[tokio::test]
async fn connections_end_with_the_ca_or_the_key() {
    let [old, new] = [(); 2].map(|()| CertificateAuthority::generate().unwrap());
    for is_new_key in [false, true] {
        let server = gate(&old, Role::Master, Mode::Closed).await;
        let (_opened, mut accepted) = connect(&*server.net(Arc::new(TcpNet)), &server).await.unwrap();
        server.set_policy(pb::AccessPolicy { serial: 2, ..policy(&old, Mode::Closed) }).await.unwrap();
        assert!(!has_ended(&mut accepted).await);
        if is_new_key {
            let key = PrivateKey::generate().unwrap();
            server.set_certificates(&key, Vec::new(), policy(&old, Mode::Closed)).await.unwrap();
        } else {
            server.set_policy(policy(&new, Mode::Closed)).await.unwrap();
        }
        assert!(has_ended(&mut accepted).await);
    }
}

#[tokio::test]
async fn plain_connections_end_when_data_needs_tls_again() {
    let ca = CertificateAuthority::generate().unwrap();
    let server = gate(&ca, Role::Chunkserver, Mode::Closed).await;
    let with = |serial, plain_data| pb::AccessPolicy { serial, plain_data, ..policy(&ca, Mode::Closed) };
    server.set_policy(with(2, true)).await.unwrap();
    let (_opened, mut accepted) = connect(&TcpNet, &server).await.unwrap();
    server.set_policy(with(3, true)).await.unwrap();
    assert!(!has_ended(&mut accepted).await);
    server.set_policy(with(4, false)).await.unwrap();
    assert!(has_ended(&mut accepted).await);
}

#[tokio::test]
async fn log_travels_in_clear_only_with_the_temporary_ca() {
    let [temporary, lasting] = [(); 2].map(|()| CertificateAuthority::generate().unwrap());
    let uncertified = Gate::in_memory(&Environment::real());
    let master = gate(&temporary, Role::Master, Mode::Prepared).await;
    let net = master.net_for_the_log(Arc::new(TcpNet));
    assert!(connect(&*net, &uncertified).await.is_err());
    let first = pb::AccessPolicy { is_temporary: true, ..policy(&temporary, Mode::Prepared) };
    let mut second = first.clone();
    second.authorities.push(lasting.fingerprint().to_bytes());
    master.set_policy(second).await.unwrap();
    assert!(connect(&*net, &uncertified).await.is_err());
    master.set_policy(first).await.unwrap();
    let (mut opened, _accepted) = connect(&*net, &uncertified).await.unwrap();
    assert!(!master.note_masters_certified() && master.note_masters_certified());
    assert!(has_ended(&mut opened).await && connect(&*net, &uncertified).await.is_err());
}

#[tokio::test]
async fn invited_server_is_secured_until_it_has_a_certificate() {
    let [invited, open] = [(); 2].map(|()| Gate::in_memory(&Environment::real()));
    invited.close_until_certified();
    assert_eq!(invited.mode(), Mode::Closed);
    assert!(connect(&*invited.net(Arc::new(TcpNet)), &open).await.is_err());
}

#[tokio::test]
async fn newest_policy_is_found_after_a_restart() {
    let (ca, environment) = (CertificateAuthority::generate().unwrap(), Environment::real());
    let disks = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [first, second] = disks.each_ref().map(|disk| disk.path().to_owned());
    let open =
        |dirs: &[&PathBuf]| Gate::open(&dirs.iter().copied().cloned().collect::<Vec<_>>(), &environment);
    open(&[&first]).unwrap().set_policy(policy(&ca, Mode::Prepared)).await.unwrap();
    open(&[&first, &second]).unwrap().save().await.unwrap();
    open(&[&second]).unwrap().set_policy(policy(&ca, Mode::Closed)).await.unwrap();
    assert_eq!(open(&[&first]).unwrap().mode(), Mode::Prepared);
    for dirs in [[&first, &second], [&second, &first]] {
        assert_eq!(open(&dirs).unwrap().mode(), Mode::Closed);
    }
}

#[tokio::test]
async fn key_is_saved_before_its_certificate_is_requested() {
    let (disk, environment) = (tempfile::tempdir().unwrap(), Environment::real());
    let open = || Gate::open(&[disk.path().to_owned()], &environment).unwrap();
    let key = open().key_for_enrolment(&[]).await.unwrap();
    assert_eq!(open().key_for_enrolment(&[]).await.unwrap(), key);
}

#[test]
fn each_kind_of_caller_may_make_only_its_calls() {
    use table::Method::*;
    let calls = [
        AccessIdentify,
        ServersList,
        FilesLook,
        ServersDrain,
        AccessPutUser,
        AccessCertifyHttps,
        RaftAppend,
        RegistryHeartbeat,
    ];
    let allowed = |caller: Caller, mode| -> String {
        calls.iter().map(|call| if call.check(&caller, mode).is_ok() { 'x' } else { '-' }).collect()
    };
    let user = |kind| {
        let user = User {
            id: 1,
            name: "al".into(),
            kind,
            uid: 1000,
            gid: 1000,
            groups: vec![],
            root: false,
            confinement: None,
            expires: None,
            is_disabled: false,
        };
        Caller::User(user.into())
    };
    let (uuid, key) = (Uuid::from_bytes([1; 16]), Fingerprint([0; 32]));
    for (caller, expected) in [
        (Caller::Stranger, "--------"),
        (Caller::Invited(Role::Master), "--------"),
        (user(UserKind::Monitor), "xx------"),
        (user(UserKind::Backup), "xx------"),
        (user(UserKind::User), "xxx-----"),
        (user(UserKind::Host), "xxx-----"),
        (user(UserKind::Gateway), "xxx--x--"),
        (user(UserKind::Admin), "xxxxxx--"),
        (Caller::Server(ServerIdentity { role: Role::Master, uuid, key }), "xxxxxxx-"),
        (Caller::Server(ServerIdentity { role: Role::Chunkserver, uuid, key }), "x------x"),
    ] {
        assert_eq!(allowed(caller.clone(), Mode::Closed), expected, "{caller}");
    }
    assert_eq!(allowed(Caller::Stranger, Mode::Prepared), "xxxx--xx");
}

#[test]
fn confinement_covers_whole_names_only() {
    let to = Confinement { path: "/a/b".to_owned(), directory: EntryId::from_raw(7) };
    let paths = ["/", "/a", "/a/b", "/a/b/c", "/a/bc", "/ab", "/b", ""];
    assert_eq!(paths.map(|path| to.covers(path)), [false, false, true, true, false, false, false, false]);
    assert_eq!(paths.map(|path| to.overlaps(path))[..7], [true, true, true, true, false, false, false]);
}

/// A server without services.
struct Idle(Arc<Gate>);

impl Authenticator for Idle {
    fn gate(&self) -> &Gate {
        &self.0
    }
}
impl crate::monitor::Monitored for Idle {
    fn update_gauges(&self) -> futures::future::BoxFuture<'_, ()> {
        Box::pin(async {})
    }
    fn check_ready(&self) -> futures::future::BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test]
async fn secured_server_shows_its_metrics_only_to_monitors() {
    let ca = CertificateAuthority::generate().unwrap();
    let server = Arc::new(Idle(gate(&ca, Role::Master, Mode::Prepared).await));
    let routes =
        crate::monitor::with_monitoring_pages(Default::default(), Environment::real().clock, server.clone());
    let routes = with_access_check(routes, server.clone());
    let (monitor, other) = (token_of(&ca), token_of(&ca));
    // No connection is made: the address is only a label of the request.
    let is_shown = async |token: &Token, is_encrypted| {
        let address = "192.0.2.1:1".parse().ok();
        let request = axum::http::Request::get("/metrics")
            .header("authorization", format!("Bearer {}", token.to_text()))
            .extension(gfs_transport::net::Origin { address, is_encrypted, ..Default::default() });
        let answer = tower::ServiceExt::oneshot(routes.clone(), request.body(Default::default()).unwrap());
        answer.await.unwrap().status().is_success()
    };
    assert!(is_shown(&other, false).await);
    let monitors = vec![monitor.hash().to_bytes()];
    server.0.set_policy(pb::AccessPolicy { monitors, ..policy(&ca, Mode::Closed) }).await.unwrap();
    assert!(is_shown(&monitor, true).await);
    assert!(!is_shown(&monitor, false).await && !is_shown(&other, true).await);
}

#[tokio::test]
async fn token_is_not_shown_to_a_ca_that_has_ended() {
    let [old, new] = [(); 2].map(|()| CertificateAuthority::generate().unwrap());
    let net = token_net(Arc::new(TcpNet), vec![token_of(&old)], None).unwrap();
    net.trust(&[new.fingerprint()]);
    assert!(connect(&*net, &*gate(&old, Role::Master, Mode::Closed).await).await.is_err());
    assert!(connect(&*net, &*gate(&new, Role::Master, Mode::Closed).await).await.is_ok());
}

#[tokio::test]
async fn refused_call_does_not_reach_its_service() {
    let ca = CertificateAuthority::generate().unwrap();
    for (mode, is_refused) in [(Mode::Prepared, false), (Mode::Closed, true)] {
        let server = Arc::new(Idle(gate(&ca, Role::Master, mode).await));
        let clock = Environment::real().clock;
        let routes = crate::monitor::with_monitoring_pages(Default::default(), clock, server.clone());
        let call = axum::http::Request::post("/gfs.v1.Files/Look").body(Default::default()).unwrap();
        let answer = tower::ServiceExt::oneshot(with_access_check(routes, server), call).await.unwrap();
        let status = tonic::Status::from_header_map(answer.headers()).unwrap();
        assert_eq!(Error::from(status) == secured_error(), is_refused);
    }
}

#[tokio::test]
async fn server_knows_when_it_needs_certificates() {
    let [old, new] = [(); 2].map(|()| CertificateAuthority::generate().unwrap());
    let (server, now) = (gate(&old, Role::Master, Mode::Closed).await, Environment::real().clock.wall());
    assert!(server.has_certificate() && !Gate::in_memory(&Environment::real()).has_certificate());
    assert!(server.needs_new_certificates(now.plus(certificate::LIFETIME / 2)));
    let mut renewing = policy(&old, Mode::Closed);
    renewing.authorities.push(new.fingerprint().to_bytes());
    server.set_policy(renewing).await.unwrap();
    assert!(server.needs_new_certificates(now));
}

/// Starts a master whose replies have the number of their heartbeat. Returns its address.
async fn serve_heartbeat_links(gate: &Arc<Gate>) -> String {
    let server = Arc::new(Idle(gate.clone()));
    let clock = Environment::real().clock;
    let routes = crate::monitor::with_monitoring_pages(Default::default(), clock, server.clone());
    let routes = with_access_check(routes, server.clone());
    let mut listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_address().unwrap().to_string();
    let answer = |request: pb::HeartbeatRequest| async move {
        let leader = matches!(current_call().caller, Caller::Server(_));
        Ok(pb::HeartbeatReply { sequence: request.sequence, leader, ..Default::default() })
    };
    tokio::spawn(async move {
        while let Ok(connection) = listener.accept().await {
            let (connection, _) = server.0.accept(connection).await.unwrap();
            HeartbeatLink::serve(connection, &routes, answer).await.ok();
        }
    });
    address
}

#[tokio::test]
async fn heartbeat_link_needs_a_key_that_is_not_revoked() {
    let ca = CertificateAuthority::generate().unwrap();
    let master = gate(&ca, Role::Master, Mode::Closed).await;
    let address = serve_heartbeat_links(&master).await;
    let user = token_net(Arc::new(TcpNet), vec![token_of(&ca)], None).unwrap();
    assert!(HeartbeatLink::connect(&TcpNet, &address).await.is_err());
    assert!(HeartbeatLink::connect(&*user, &address).await.is_err());

    let server = gate(&ca, Role::Chunkserver, Mode::Closed).await;
    let link = HeartbeatLink::connect(&*server.net(Arc::new(TcpNet)), &address).await.unwrap();
    let request = pb::HeartbeatRequest { sequence: 7, ..Default::default() };
    let (link, reply) = link.call(&request).await.unwrap();
    assert_eq!((reply.sequence, reply.leader), (7, true));
    let revoked = vec![server.key().unwrap().public_key().unwrap().fingerprint().to_bytes()];
    master.set_policy(pb::AccessPolicy { revoked, ..policy(&ca, Mode::Closed) }).await.unwrap();
    assert!(link.call(&request).await.is_err());
}

#[tokio::test]
async fn heartbeat_link_keeps_its_bytes_and_ends_at_garbage() {
    let address = serve_heartbeat_links(&Gate::in_memory(&Environment::real())).await;
    // The greeting, and a message with the number 7. Request and reply have it in the same field.
    let golden = b"GFH1\0\0\0\x02\x20\x07";
    for garbage in [&b"\xff\xff\xff\xff"[..], b"\0\0\0\x01\xff"] {
        let (mut connection, mut answer) = (TcpNet.connect(&address).await.unwrap(), Vec::new());
        connection.write_all(&[golden, garbage].concat()).await.unwrap();
        connection.read_to_end(&mut answer).await.unwrap();
        assert_eq!(answer, golden);
    }
}
