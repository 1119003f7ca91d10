//! Connections between gates and clients, with real TLS.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::certificate::{Authority, PrivateKey, sign_chain};
use super::*;
use crate::Environment;
use crate::id::Uuid;
use crate::net::{Connection, Net, TcpNet};
use crate::time::UnixMs;

fn policy(authority: &Authority, mode: Mode) -> pb::AccessPolicy {
    let authorities = vec![authority.fingerprint().to_bytes()];
    pb::AccessPolicy { serial: 1, mode: mode.to_wire(), authorities, ..Default::default() }
}

async fn gate_at(authority: &Authority, role: Role, mode: Mode, signed: UnixMs) -> Arc<Gate> {
    let gate = Gate::in_memory(&Environment::real());
    let key = PrivateKey::generate().unwrap();
    let uuid = Uuid::from_bytes([1; 16]);
    let chain = sign_chain(std::slice::from_ref(authority), role, uuid, &key.public_key().unwrap(), signed);
    gate.set_certificates(&key, chain.unwrap(), policy(authority, mode)).await.unwrap();
    gate
}

async fn gate(authority: &Authority, role: Role, mode: Mode) -> Arc<Gate> {
    gate_at(authority, role, mode, Environment::real().clock.wall()).await
}

fn token_of(authority: &Authority) -> Token {
    let contact =
        pb::ClusterContact { masters: Vec::new(), authorities: vec![authority.certificate.clone().into()] };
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
    let ours = Authority::generate().unwrap();
    let other = Authority::generate().unwrap();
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
    let authority = Authority::generate().unwrap();
    let now = Environment::real().clock.wall();
    let last_year = UnixMs::from_raw(now.raw() - 365 * 24 * 3_600_000);
    let old = gate_at(&authority, Role::Master, Mode::Closed, last_year).await;
    assert!(old.needs_new_certificates(now) && !old.needs_new_certificates(last_year));
    let (_, accepted) = connect(&*old.net(Arc::new(TcpNet)), &old).await.unwrap();
    assert!(matches!(old.identify(accepted.credential()), Ok(Caller::Server(_))));
    let client = token_net(Arc::new(TcpNet), vec![token_of(&authority)], None).unwrap();
    assert!(connect(&*client, &old).await.unwrap_err().to_string().contains("this machine's clock"));
}

#[tokio::test]
async fn servers_fall_back_only_until_they_are_closed() {
    let authority = Authority::generate().unwrap();
    let uncertified = Gate::in_memory(&Environment::real());
    let server = gate(&authority, Role::Master, Mode::Prepared).await;
    let net = server.net(Arc::new(TcpNet));
    let (mut opened, _accepted) = connect(&*net, &uncertified).await.unwrap();
    let (_opened, mut accepted) = connect(&TcpNet, &server).await.unwrap();
    assert!(!opened.is_encrypted());
    server.set_policy(policy(&authority, Mode::Closed)).await.unwrap();
    assert!(opened.read_u64().await.is_err() && accepted.read_u64().await.is_err());
    assert!(connect(&*net, &uncertified).await.is_err());
}

#[tokio::test]
async fn revocation_reaches_connections_that_are_open() {
    let authority = Authority::generate().unwrap();
    let master = gate(&authority, Role::Master, Mode::Closed).await;
    let server = gate(&authority, Role::Chunkserver, Mode::Closed).await;
    let (_, accepted) = connect(&*server.net(Arc::new(TcpNet)), &master).await.unwrap();
    assert!(master.identify(accepted.credential()).is_ok());
    let revoked = vec![server.key().unwrap().public_key().unwrap().fingerprint().to_bytes()];
    master.set_policy(pb::AccessPolicy { revoked, ..policy(&authority, Mode::Closed) }).await.unwrap();
    assert!(master.identify(accepted.credential()).is_err());
    assert!(connect(&*master.net(Arc::new(TcpNet)), &server).await.is_err());
}

#[tokio::test]
async fn used_invitation_does_not_bring_an_ended_authority_back() {
    let environment = Environment::real();
    let [old, new] = [(); 2].map(|()| Authority::generate().unwrap());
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
    assert!(refused.to_string().contains("from before a renewal"), "{refused}");
    assert!(!gate.is_outdated(&fresh), "a restored cluster invites with its old authority");
}
