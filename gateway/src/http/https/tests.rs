//! Tests of certificates in files, and of handshakes.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

fn pem(label: &str, der: &[u8]) -> String {
    let text = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, der);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

/// A certificate for `localhost`, with its key and its CA in PEM.
struct Issued {
    own: String,
    ca: String,
    key: String,
    trusted: CertificateDer<'static>,
}

fn issue() -> Issued {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "authority");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    Issued {
        own: pem("CERTIFICATE", own.der()),
        ca: pem("CERTIFICATE", ca.der()),
        key: pem("PRIVATE KEY", &key.serialize_der()),
        trusted: ca.der().clone(),
    }
}

async fn start(dir: &Path, chain: &str, key: &str) -> Result<(Https, Refresher), Cause> {
    std::fs::write(dir.join("chain"), chain).unwrap();
    std::fs::write(dir.join("key"), key).unwrap();
    let (files, first) = CertificateFiles::load(&dir.join("chain"), &dir.join("key")).await?;
    Https::with_certificate(Supplier::Files(files), first, TlsVersion::V1_2)
}

/// The client's and the server's end of a connection.
async fn socket_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    (client, listener.accept().await.unwrap().0)
}

async fn is_trusted(https: &Https, issued: &Issued) -> bool {
    let mut roots = RootCertStore::empty();
    roots.add(issued.trusted.clone()).unwrap();
    let config =
        rustls::ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let (client, server) = socket_pair().await;
    let name = ServerName::try_from("localhost").unwrap();
    let (connected, accepted) = tokio::join!(connector.connect(name, client), https.accept(server));
    connected.is_ok() && matches!(accepted, Ok(Accepted::Encrypted(_)))
}

#[tokio::test]
async fn certificates_are_read_as_people_have_them() {
    let dir = tempfile::tempdir().unwrap();
    let issued = issue();
    let Issued { own, ca, key, .. } = &issued;
    let all = format!("{key}{own}{ca}");
    for (chain, key) in [
        (format!("{own}{ca}"), key.clone()),
        (format!("{ca}{own}"), key.clone()),
        (format!("{}{ca}", own.trim_end()), key.trim_end().to_owned()),
        (format!("\u{feff}{own}").replace('\n', "\r\n"), key.replace('\n', "\r\n")),
        (format!("subject=CN = localhost\n{own}").replace('\n', " \n  "), key.clone()),
        (all.clone(), all),
    ] {
        let (https, _) = start(dir.path(), &chain, &key).await.unwrap();
        assert!(is_trusted(&https, &issued).await, "{chain}");
    }
}

#[tokio::test]
async fn wrong_files_are_explained_but_not_quoted() {
    let dir = tempfile::tempdir().unwrap();
    let Issued { own, key, .. } = issue();
    for (chain, given, expected) in [
        (&key, own.clone(), "no certificate in PEM"),
        (&own, own.clone(), "no private key"),
        (&own, key.replace('\n', " "), "no private key"),
        (&own, key.replace("PRIVATE", "ENCRYPTED PRIVATE"), "has a password"),
        (&own, issue().key, "fits the key"),
    ] {
        let error = start(dir.path(), chain, &given).await.err().unwrap().to_string();
        assert!(error.contains(expected) && !error.contains(key.lines().nth(1).unwrap()), "{error}");
    }
}

#[tokio::test]
async fn new_certificate_is_used_when_its_key_is_there() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (issue(), issue());
    let (https, mut refresher) = start(dir.path(), &old.own, &old.key).await.unwrap();
    std::fs::write(dir.path().join("chain"), &new.own).unwrap();
    refresher.tick().await;
    assert!(is_trusted(&https, &old).await);
    std::fs::write(dir.path().join("key"), &new.key).unwrap();
    refresher.tick().await;
    assert!(is_trusted(&https, &new).await && !is_trusted(&https, &old).await);
}

#[tokio::test]
async fn plain_requests_are_passed_on_and_silent_clients_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let issued = issue();
    let (https, _) = start(dir.path(), &issued.own, &issued.key).await.unwrap();
    let (mut client, server) = socket_pair().await;
    client.write_all(b"GET ").await.unwrap();
    let Ok(Accepted::Plain(mut plain)) = https.accept(server).await else { panic!("HTTP is no TLS") };
    assert_eq!(plain.read_u8().await.unwrap(), b'G');

    let (_silent, server) = socket_pair().await;
    tokio::time::pause();
    assert_eq!(https.accept(server).await.err().unwrap().kind(), io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn dates_of_the_certificate_are_checked() {
    let dir = tempfile::tempdir().unwrap();
    let issued = issue();
    let (_, refresher) = start(dir.path(), &issued.own, &issued.key).await.unwrap();
    let current = refresher.current.0.lock().clone();
    // rcgen makes certificates for the years 1975 to 4096.
    let in_year = |year: i32| {
        let since = Duration::from_secs(rcgen::date_time_ymd(year, 1, 1).unix_timestamp().unsigned_abs());
        problem_with_dates(&current, UnixTime::since_unix_epoch(since))
    };
    assert_eq!([1971, 2030, 5000].map(in_year), [Some("is not valid yet"), None, Some("has expired")]);
}
