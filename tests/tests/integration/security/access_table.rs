//! Every RPC, sent to a secured cluster by every kind of caller.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey, sign_chain};
use gfs_proto::access::table::Method;
use gfs_proto::access::{self, Applicant, Gate, Invitation, Mode, Token, token_net};
use gfs_proto::id::Uuid;
use gfs_proto::leader::{Access, Master};
use gfs_proto::net::{self, Net, TcpNet};
use gfs_proto::{Environment, Error, pb};
use gfs_tests::{Cluster, Shape, TIMEOUT, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::transport::Channel;

/// No request has this type in its first field, so a call that is let through fails before it has an effect.
#[derive(Clone, prost::Message)]
pub(crate) struct Unreadable {
    #[prost(fixed32, tag = "1")]
    pub(crate) first: u32,
}

async fn is_let_through(channel: &Channel, method: Method) -> bool {
    let mut grpc = tonic::client::Grpc::new(channel.clone());
    let path = format!("/gfs.v1.{}", method.name()).try_into().unwrap();
    let codec = tonic_prost::ProstCodec::<Unreadable, ()>::default();
    grpc.ready().await.unwrap();
    let Err(status) = grpc.server_streaming(tonic::Request::new(Unreadable { first: 1 }), path, codec).await
    else {
        return true;
    };
    // Some requests have no fields. The backup of an earlier caller may still be running, and this group is no volume.
    let signs = ["decode", "the whole state", "another group of masters"];
    let is_unreadable = signs.iter().any(|sign| status.message().contains(sign));
    let error = Error::from(status);
    let is_refused = matches!(error, Error::NotLoggedIn { .. } | Error::Denied { .. })
        || error.to_string().contains("this cluster is secured");
    assert!(is_unreadable || is_refused, "{method:?}: {error}");
    is_unreadable
}

fn net_of_server(dir: &Path) -> Arc<dyn Net> {
    Gate::open(&[dir.to_owned()], &Environment::real()).unwrap().net(Arc::new(TcpNet))
}

fn net_of_token(token: Token, acting_for: Option<&str>) -> Arc<dyn Net> {
    token_net(Arc::new(TcpNet), vec![token], acting_for).unwrap()
}

async fn add_user(admin: &mut Access, name: &str, kind: pb::UserKind) -> Token {
    let token = Token::generate().unwrap();
    let user = pb::UserRecord {
        name: name.to_owned(),
        kind: kind.into(),
        uid: 1000,
        gid: 1000,
        ..Default::default()
    };
    let request = pb::PutUserRequest {
        user: Some(user),
        token_hash: token.hash().to_bytes(),
        replace: true,
        ..Default::default()
    };
    token.with_contact(&admin.put_user(request).await.unwrap().into_inner().contact.unwrap())
}

/// A master of another cluster, which even trusts ours.
async fn net_of_foreign_master(ours: &Token) -> Arc<dyn Net> {
    let environment = Environment::real();
    let key = PrivateKey::generate().unwrap();
    let authorities = [CertificateAuthority::generate().unwrap()];
    let uuid = Uuid::from_bytes([0; 16]);
    let chain = sign_chain(
        &authorities,
        access::Role::Master,
        uuid,
        &key.public_key().unwrap(),
        environment.clock.wall(),
    );
    let authorities = ours.authorities.iter().map(|authority| authority.to_bytes()).collect();
    let policy = pb::AccessPolicy { mode: Mode::Closed.to_wire(), authorities, ..Default::default() };
    let gate = Gate::in_memory(&environment);
    gate.set_certificates(&key, chain.unwrap(), policy).await.unwrap();
    gate.net(environment.net)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_rpc_is_open_only_to_the_callers_of_its_row() {
    let cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let master = cluster.masters().remove(0);
    let chunkserver = cluster.address_of("chunkserver-1").unwrap();
    let as_master = net_of_server(&cluster.data_of("master-1"));
    let mut admin = Master::new(net::channel(as_master.clone(), &master, TIMEOUT).unwrap()).access();

    let mut callers =
        vec![("master", as_master), ("chunkserver", net_of_server(&cluster.data_of("chunkserver-2")))];
    for (name, kind) in [
        ("admin", pb::UserKind::Admin),
        ("user", pb::UserKind::User),
        ("host", pb::UserKind::Host),
        ("gateway", pb::UserKind::Gateway),
        ("monitor", pb::UserKind::Monitor),
        ("backup", pb::UserKind::Backup),
        ("removed", pb::UserKind::Admin),
        ("replaced", pb::UserKind::Admin),
        ("disabled", pb::UserKind::Admin),
    ] {
        callers.push((name, net_of_token(add_user(&mut admin, name, kind).await, None)));
    }
    let valid = add_user(&mut admin, "replaced", pb::UserKind::Admin).await;
    admin.remove_user(pb::RemoveUserRequest { name: "removed".to_owned() }).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    fs.admin().disable_user("disabled").await.unwrap();
    fs.write("/shared", "shared").await.unwrap();
    let link = fs.share("/shared", access::LINK_LIFETIME_MAX).await.unwrap().secret;
    let gateway = add_user(&mut admin, "second-gateway", pb::UserKind::Gateway).await;
    let user = add_user(&mut admin, "second-user", pb::UserKind::User).await;
    let confined = Token::generate().unwrap();
    let confinement = Some(pb::Confinement { path: "/a".to_owned(), directory: 9 });
    let confined_user =
        Some(pb::UserRecord { name: "confined".to_owned(), confinement, ..Default::default() });
    let request =
        pb::PutUserRequest { confined_user, token_hash: confined.hash().to_bytes(), ..Default::default() };
    let confined =
        confined.with_contact(&admin.put_user(request).await.unwrap().into_inner().contact.unwrap());
    let invitation = Invitation::generate().unwrap();
    let request = pb::InviteRequest { master: true, secret_hash: invitation.hash().to_bytes() };
    let contact = admin.invite(request).await.unwrap().into_inner().contact.unwrap();
    let invitation = invitation.with_contact(&contact);
    let invited = Token::parse(&invitation.to_text().replace("gfs-invitation-", "gfs-token-")).unwrap();
    callers.extend([
        ("confined", net_of_token(confined, None)),
        ("gateway-for-admin", net_of_token(gateway.clone(), Some("admin"))),
        ("gateway-for-confined", net_of_token(gateway.clone(), Some("confined"))),
        ("gateway-for-disabled", net_of_token(gateway.clone(), Some("disabled"))),
        ("share-link", net_of_token(link.to_token(), None)),
        ("share-link-for-admin", net_of_token(link.to_token(), Some("admin"))),
        ("gateway-for-backup", net_of_token(gateway, Some("backup"))),
        ("user-for-admin", net_of_token(user, Some("admin"))),
        ("invited", net_of_token(invited, None)),
        ("guessed", net_of_token(Token::generate().unwrap().with_contact(&contact), None)),
        ("foreign", net_of_foreign_master(&valid).await),
        ("revoked", net_of_server(&cluster.data_of("chunkserver-3"))),
        ("stranger", Arc::new(TcpNet)),
    ]);
    let status = fs.admin().cluster_status().await.unwrap();
    let third = cluster.address_of("chunkserver-3").unwrap();
    let server = status.servers.iter().find(|server| server.address == third).unwrap().id;
    admin.revoke(pb::RevokeServerRequest { server }).await.unwrap();
    let to_chunkserver =
        |net| net::channel_to(access::Role::Chunkserver, net, &chunkserver, TIMEOUT).unwrap();
    let revoked = to_chunkserver(net_of_server(&cluster.data_of("chunkserver-3")));
    let has_learnt = async || {
        anyhow::ensure!(!is_let_through(&revoked, Method::ChunkserverAdopt).await);
        Ok(())
    };
    eventually("chunkservers learn of the revocation", TIMEOUT, has_learnt).await.unwrap();

    let channels = callers
        .into_iter()
        .map(|(name, net)| (name, net::channel(net.clone(), &master, TIMEOUT).unwrap(), to_chunkserver(net)));
    let channels: Vec<_> = channels.collect();
    let mut rows: BTreeMap<Vec<&str>, Vec<&str>> = BTreeMap::new();
    for method in Method::ALL {
        let mut admitted = Vec::new();
        for (name, master, chunkserver) in &channels {
            let channel = if ["Chunkserver/", "Batches/", "BulkGrants/", "Shards/"]
                .iter()
                .any(|service| method.name().starts_with(service))
            {
                chunkserver
            } else {
                master
            };
            admitted.extend(is_let_through(channel, *method).await.then_some(*name));
        }
        rows.entry(admitted).or_default().push(method.name());
    }
    let lines = rows
        .iter()
        .map(|(callers, methods)| format!("{}:\n    {}\n", callers.join(" "), methods.join("\n    ")));
    expect_test::expect_file!["access_table.txt"].assert_eq(&lines.collect::<String>());

    check_refused_enrolments(master, &invitation).await;
}

/// An invitation for masters makes no chunkserver, and a stranger gets no certificate.
async fn check_refused_enrolments(master: String, invitation: &Invitation) {
    let environment = Environment::real();
    let uuid = Uuid::from_bytes([9; 16]);
    let applicant =
        Applicant { role: access::Role::Chunkserver, uuid, cluster: String::new(), masters: vec![master] };
    for shown in [Some(invitation), None] {
        let gate = Gate::in_memory(&environment);
        let refused = access::enroll(&gate, &environment, &applicant, shown, &invitation.authorities).await;
        assert!(matches!(refused, Err(Error::NotLoggedIn { .. })), "{refused:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_connection_of_an_administrator_cant_be_replayed() {
    let cluster = Cluster::start(Shape { closed: true, ..Shape::default() }).await.unwrap();
    let master = cluster.masters().remove(0);
    let as_master = net_of_server(&cluster.data_of("master-1"));
    let mut admin = Master::new(net::channel(as_master, &master, TIMEOUT).unwrap()).access();
    let token = add_user(&mut admin, "recorded", pb::UserKind::Admin).await;

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay = listener.local_addr().unwrap().to_string();
    let recorded = Arc::new(std::sync::Mutex::new(Vec::new()));
    let (record, target) = (recorded.clone(), master.clone());
    let relaying = tokio::spawn(async move {
        let (mut from_client, mut to_client) = listener.accept().await?.0.into_split();
        let (mut from_master, mut to_master) = tokio::net::TcpStream::connect(target).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_master, &mut to_client).await });
        let mut bytes = [0; 4096];
        while let count @ 1.. = from_client.read(&mut bytes).await? {
            record.lock().unwrap().extend(&bytes[..count]);
            to_master.write_all(&bytes[..count]).await?;
        }
        std::io::Result::Ok(())
    });
    let mut relayed = Master::new(net::channel(net_of_token(token, None), &relay, TIMEOUT).unwrap()).access();
    add_user(&mut relayed, "made-once", pb::UserKind::Admin).await;
    relaying.abort();
    admin.remove_user(pb::RemoveUserRequest { name: "made-once".to_owned() }).await.unwrap();

    let recorded = recorded.lock().unwrap().clone();
    assert!(!recorded.windows(9).any(|bytes| bytes == b"made-once"));
    let mut replay = tokio::net::TcpStream::connect(&master).await.unwrap();
    replay.write_all(&recorded).await.unwrap();
    let closed = tokio::time::timeout(TIMEOUT, replay.read_to_end(&mut Vec::new())).await;
    assert!(closed.is_ok(), "the master ends the connection");
    let users = admin.list_users(pb::ListUsersRequest::default()).await.unwrap().into_inner().users;
    assert!(users.iter().all(|user| user.name != "made-once"));
}
