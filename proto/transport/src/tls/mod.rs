//! Both sides of a TLS handshake, and the `Net` through which clients with a token connect.
//!
//! rustls only checks that a peer holds the key of its first certificate. Whom that key belongs to is checked right
//! after the handshake, before anything is sent.
//!
//! May use: `net`.

pub mod chain;
pub mod same_machine;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use gfs_types::access::{Credential, Fingerprint, Role, ServerIdentity, Token};
use gfs_types::time::{Clock, SystemClock, UnixMs};
use gfs_types::{Error, Result, pb};
use parking_lot::Mutex;
use prost::Message;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::kx_group;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use self::chain::{DOMAIN, Untrusted, verify_chain};
use self::same_machine::End;
use crate::net::{Connection, Listener, Net, Stream};

/// The ALPN name for connections that send a [`pb::Preface`] after the handshake. Monitoring systems use HTTPS instead.
const PROTOCOL: &[u8] = b"gfs/1";
/// Like [`PROTOCOL`], but the server answers the preface with one byte: 1 if both go on without encryption ([`same_machine`]).
const LOCAL_PROTOCOL: &[u8] = b"gfs-local/1";
/// The TLS server name (SNI) that a server sends when it connects to another. Clients send [`DOMAIN`].
const NAME_AMONG_SERVERS: &str = "server.gfs.invalid";
/// The first byte of a TLS connection.
pub const HANDSHAKE: u8 = 0x16;
/// Time limit of a handshake: long enough for a busy server to which a thousand clients reconnect at once.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of the `Preface` that a client sends after the handshake: enough for a secret and a user's name.
const PREFACE_BYTES_MAX: u16 = 512;
/// Encrypted bytes that a connection may keep before it writes them to its socket.
const BUFFER_BYTES: usize = 256 * 1024;
/// Encrypted bytes that a connection may read from its socket at once. Without this buffer, rustls would make a system
/// call for every 4 KiB.
const READ_AHEAD_BYTES: usize = 64 * 1024;

/// The buffered connection that carries the encrypted bytes.
type Transport = BufReader<Connection>;

impl Stream for TlsStream<Transport> {
    fn socket(&self) -> Option<&TcpStream> {
        self.get_ref().0.get_ref().socket()
    }
}

fn protocols(local_secret: Option<&str>) -> Vec<Vec<u8>> {
    local_secret.map(|_| LOCAL_PROTOCOL).into_iter().chain([PROTOCOL]).map(<[u8]>::to_vec).collect()
}

/// The connection below TLS. Neither side has sent anything after the answer to the preface.
fn without_encryption(transport: Transport, credential: Credential) -> Connection {
    transport.into_inner().proved_private(credential)
}

/// Whether these first bytes of a connection come from a server that has a certificate.
pub fn is_handshake_of_a_server(first: &[u8]) -> bool {
    let name = NAME_AMONG_SERVERS.as_bytes();
    first.first() == Some(&HANDSHAKE) && first.windows(name.len()).any(|window| window == name)
}

/// The TLS algorithms, as implemented by the crate `ring`.
#[expect(deprecated, reason = "it has no post-quantum key exchange; the alternative is a large C library")]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Accepts any certificate whose key the peer holds.
#[derive(Debug)]
struct KeyProof(Arc<CryptoProvider>);

impl KeyProof {
    fn new() -> Arc<Self> {
        let mut provider = crypto_provider();
        // The fastest cipher where the processor has instructions for AES.
        provider
            .cipher_suites
            .sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
        Arc::new(Self(Arc::new(provider)))
    }
}

macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::PeerIncompatible::Tls12NotOffered.into())
        }
        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(message, certificate, signature, &self.0.signature_verification_algorithms)
        }
        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ECDSA_NISTP256_SHA256]
        }
    };
}
impl ServerCertVerifier for KeyProof {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }
    check_signatures!();
}
impl ClientCertVerifier for KeyProof {
    fn client_auth_mandatory(&self) -> bool {
        false
    }
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }
    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }
    check_signatures!();
}

/// The TLS settings of a server with a certificate.
#[derive(Clone)]
pub struct ServerTls {
    pub connector: Connector,
    acceptor: TlsAcceptor,
}

impl ServerTls {
    /// `key` is the private key, in PKCS #8.
    pub fn new(key: &[u8], chain: &[Bytes]) -> Result<Self> {
        Self::with_local_secret(key, chain, same_machine::secret())
    }

    fn with_local_secret(key: &[u8], chain: &[Bytes], local_secret: Option<&'static str>) -> Result<Self> {
        let chain = || chain.iter().map(|der| CertificateDer::from(der.to_vec())).collect();
        let key = || PrivateKeyDer::Pkcs8(key.to_vec().into());
        let proof = KeyProof::new();
        let mut config = ServerConfig::builder_with_provider(proof.0.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .and_then(|config| config.with_client_cert_verifier(proof).with_single_cert(chain(), key()))
            .map_err(Error::internal)?;
        config.alpn_protocols =
            [protocols(local_secret), vec![b"http/1.1".to_vec(), b"h2".to_vec()]].concat();
        config.send_tls13_tickets = 0;
        Ok(Self {
            connector: Connector::new(Some((chain(), key())), local_secret)?,
            acceptor: Arc::new(config).into(),
        })
    }

    /// Answers a handshake, and reads the client's credential. A certificate of another CA counts as none.
    pub async fn accept(&self, plain: Connection, trusted: &[Fingerprint]) -> io::Result<Connection> {
        let peer = plain.peer();
        let plain = Transport::with_capacity(READ_AHEAD_BYTES, plain);
        let limit_buffer =
            |session: &mut rustls::ServerConnection| session.set_buffer_limit(Some(BUFFER_BYTES));
        let mut stream = self.acceptor.accept_with(plain, limit_buffer).await?;
        let session = stream.get_ref().1;
        let server = session.peer_certificates().and_then(|chain| verify_chain(chain, trusted, None).ok());
        let mut credential = server.map_or(Credential::None, Credential::Server);
        let local_secret =
            self.connector.local_secret.filter(|_| session.alpn_protocol() == Some(LOCAL_PROTOCOL));
        if local_secret.is_some() || session.alpn_protocol() == Some(PROTOCOL) {
            let length = stream.read_u16().await?;
            if length > PREFACE_BYTES_MAX {
                return Err(io::ErrorKind::InvalidData.into());
            }
            let mut bytes = vec![0; length.into()];
            stream.read_exact(&mut bytes).await?;
            let pb::Preface { secret, acting_for, same_machine } = Message::decode(&bytes[..])?;
            if !secret.is_empty() {
                let acting_for = (!acting_for.is_empty()).then(|| acting_for.into());
                credential = Credential::Secret { hash: Fingerprint::of(&secret), acting_for };
            }
            if let Some(secret) = local_secret {
                let proof = same_machine::proof(secret, stream.get_ref().0.get_ref(), End::Server);
                let is_local = proof.is_some_and(|proof| proof.to_bytes() == same_machine);
                stream.write_u8(is_local.into()).await?;
                stream.flush().await?;
                if is_local {
                    return Ok(without_encryption(stream.into_inner().0, credential));
                }
            }
        }
        Ok(Connection::encrypted(Box::new(TlsStream::from(stream)), peer, credential))
    }
}

#[derive(Clone)]
pub struct Connector {
    connector: TlsConnector,
    name: &'static str,
    local_secret: Option<&'static str>,
}

/// A finished TLS handshake with a server whose certificate chain is not verified yet.
pub struct Handshake {
    stream: tokio_rustls::client::TlsStream<Transport>,
    /// Set if the server has one too.
    local_secret: Option<&'static str>,
}

impl Connector {
    fn new(
        own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
        local_secret: Option<&'static str>,
    ) -> Result<Self> {
        let proof = KeyProof::new();
        // Offer only X25519. If P-384 is offered too, servers choose it, and a handshake takes milliseconds longer.
        let provider =
            CryptoProvider { kx_groups: vec![kx_group::X25519], ..CryptoProvider::clone(&proof.0) };
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(Error::internal)?
            .dangerous()
            .with_custom_certificate_verifier(proof);
        let (mut config, name) = match own {
            Some((chain, key)) => {
                (config.with_client_auth_cert(chain, key).map_err(Error::internal)?, NAME_AMONG_SERVERS)
            }
            None => (config.with_no_client_auth(), DOMAIN),
        };
        config.alpn_protocols = protocols(local_secret);
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self { connector: Arc::new(config).into(), name, local_secret })
    }

    pub async fn shake_hands(&self, plain: Connection) -> io::Result<Handshake> {
        let name = ServerName::try_from(self.name).map_err(io::Error::other)?;
        let limit_buffer =
            |session: &mut rustls::ClientConnection| session.set_buffer_limit(Some(BUFFER_BYTES));
        let plain = Transport::with_capacity(READ_AHEAD_BYTES, plain);
        let shaking = self.connector.connect_with(name, plain, limit_buffer);
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, shaking).await??;
        let local_secret =
            self.local_secret.filter(|_| stream.get_ref().1.alpn_protocol() == Some(LOCAL_PROTOCOL));
        Ok(Handshake { stream, local_secret })
    }
}

impl Handshake {
    pub fn verify(&self, trusted: &[Fingerprint], now: Option<UnixMs>) -> Result<ServerIdentity, Untrusted> {
        verify_chain(self.stream.get_ref().1.peer_certificates().unwrap_or_default(), trusted, now)
    }

    pub async fn finish(self, server: ServerIdentity, preface: &pb::Preface) -> io::Result<Connection> {
        let Self { mut stream, local_secret } = self;
        let plain = stream.get_ref().0.get_ref();
        let (peer, proof) =
            (plain.peer(), local_secret.and_then(|it| same_machine::proof(it, plain, End::Client)));
        let same_machine = proof.map(|proof| proof.to_bytes()).unwrap_or_default();
        let preface = pb::Preface { same_machine, ..preface.clone() }.encode_to_vec();
        let length = u16::try_from(preface.len()).ok().filter(|length| *length <= PREFACE_BYTES_MAX);
        let length = length.ok_or_else(|| login_error("the name of the user is too long".to_owned()))?;
        stream.write_all(&[&length.to_be_bytes()[..], &preface].concat()).await?;
        stream.flush().await?;
        let credential = Credential::Server(server);
        if local_secret.is_some()
            && tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.read_u8()).await?? == 1
            && proof.is_some()
        {
            return Ok(without_encryption(stream.into_inner().0, credential));
        }
        Ok(Connection::encrypted(Box::new(TlsStream::from(stream)), peer, credential))
    }
}

/// Builds a connection error that reaches gRPC callers as [`Error::NotLoggedIn`].
pub fn login_error(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, Error::NotLoggedIn { what })
}

/// Opens TLS connections for a client that has tokens for one or more clusters. Never falls back to plain TCP.
pub struct TokenNet {
    inner: Arc<dyn Net>,
    connector: Connector,
    acting_for: String,
    /// Without a clock, the validity dates of certificates are not checked.
    clock: Option<Arc<dyn Clock>>,
    /// The candidate logins. After the first connection, only the login for the cluster that was reached remains.
    logins: Mutex<Vec<Login>>,
}

#[derive(Clone)]
struct Login {
    /// With `None`, no token is sent to the masters.
    token: Option<Token>,
    trusted: Vec<Fingerprint>,
}

/// See [`TokenNet`]. `acting_for` names the user that a gateway acts for.
pub fn token_net(inner: Arc<dyn Net>, tokens: Vec<Token>, acting_for: Option<&str>) -> Result<Arc<TokenNet>> {
    let logins =
        tokens.into_iter().map(|token| Login { trusted: token.authorities.clone(), token: Some(token) });
    Ok(Arc::new(TokenNet {
        inner,
        connector: Connector::new(None, same_machine::secret())?,
        acting_for: acting_for.unwrap_or_default().to_owned(),
        clock: Some(Arc::new(SystemClock::new())),
        logins: Mutex::new(logins.collect()),
    }))
}

impl TokenNet {
    /// A `Net` with which a new server connects to the masters to ask for its first certificate.
    pub fn for_enrolment(
        inner: Arc<dyn Net>,
        secret: Option<[u8; 32]>,
        trusted: Vec<Fingerprint>,
    ) -> Result<Self> {
        let token = secret.map(Token::from_secret_bytes);
        let logins = Mutex::new(vec![Login { token, trusted }]);
        Ok(Self {
            inner,
            connector: Connector::new(None, same_machine::secret())?,
            acting_for: String::new(),
            clock: None,
            logins,
        })
    }

    /// The token of the cluster that was reached, as it was given. Before the first connection, the first token.
    pub fn token(&self) -> Option<Token> {
        self.logins.lock().first().and_then(|login| login.token.clone())
    }

    /// Trusts only these CAs from now on. They must come from a master of the cluster.
    pub fn trust(&self, authorities: &[Fingerprint]) {
        if let [login] = &mut self.logins.lock()[..] {
            login.trusted = authorities.to_vec();
        }
    }

    /// Picks the login whose trusted CAs have signed this server's certificate.
    fn choose_login(&self, handshake: &Handshake, address: &str) -> io::Result<(Login, ServerIdentity)> {
        let now = self.clock.as_ref().map(|clock| clock.wall());
        let logins = self.logins.lock().clone();
        let has_choice = logins.len() > 1;
        for login in logins {
            match handshake.verify(&login.trusted, now) {
                Ok(server) => {
                    if has_choice {
                        *self.logins.lock() = vec![login.clone()];
                    }
                    return Ok((login, server));
                }
                // Retryable: a server that was off for long renews its expired certificate within seconds.
                Err(Untrusted::Date) => {
                    return Err(io::Error::other(format!(
                        "by this machine's clock, the certificate of {address} is not valid today: compare the \
                         clock with those of the masters"
                    )));
                }
                Err(Untrusted::Foreign) => {}
            }
        }
        Err(login_error(format!(
            "the token or invitation is not for the cluster at {address}, or was made before that cluster replaced its certificate authority (CA): ask the \
             administrator for a new one"
        )))
    }

    async fn connect_with_tls(&self, address: &str) -> io::Result<Connection> {
        let plain = self.inner.connect(address).await?;
        let handshake = self.connector.shake_hands(plain).await.map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("{address} does not answer with TLS ({error}): if its cluster is unsecured, connect without a token"),
            )
        })?;
        let (login, server) = self.choose_login(&handshake, address)?;
        let mut preface = pb::Preface::default();
        // Guard token_to_chunkserver: whoever has stolen a chunkserver must not learn tokens.
        if let Some(token) = login.token.filter(|_| server.role == Role::Master) {
            preface = pb::Preface {
                secret: token.secret_bytes().to_vec().into(),
                acting_for: self.acting_for.clone(),
                ..preface
            };
        }
        handshake.finish(server, &preface).await
    }
}

impl Net for TokenNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(self.connect_with_tls(address))
    }
    fn connect_plain<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.inner.connect(address)
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(address)
    }
}
impl std::fmt::Debug for TokenNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenNet")
    }
}

#[cfg(test)]
mod tests {
    use rustls::{HandshakeKind, NamedGroup};

    use super::*;
    use crate::net::TcpNet;

    fn server(local_secret: Option<&'static str>) -> ServerTls {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate =
            rcgen::CertificateParams::new([DOMAIN.to_owned()]).unwrap().self_signed(&key).unwrap();
        let chain = [Bytes::copy_from_slice(certificate.der())];
        ServerTls::with_local_secret(&key.serialize_der(), &chain, local_secret).unwrap()
    }

    /// Both ends of a TCP connection.
    async fn pair() -> (Connection, Connection) {
        let mut listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.local_address().unwrap().to_string();
        tokio::try_join!(TcpNet.connect(&address), listener.accept()).unwrap()
    }

    #[tokio::test]
    async fn encryption_ends_only_between_direct_peers_with_one_secret() {
        let (ours, other) = (Some("ours"), Some("other"));
        for (client, listening, is_relayed, is_plain) in [
            (ours, ours, false, true),
            (ours, ours, true, false),
            (ours, other, false, false),
            (ours, None, false, false),
            (None, ours, false, false),
        ] {
            let (opened, mut accepted) = pair().await;
            if is_relayed {
                let (mut onward, end) = pair().await;
                let mut relay = std::mem::replace(&mut accepted, end);
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut relay, &mut onward).await });
            }
            let (client_tls, server_tls) = (server(client), server(listening));
            let identity = ServerIdentity {
                role: Role::Chunkserver,
                uuid: gfs_types::id::Uuid::from_bytes([1; 16]),
                key: Fingerprint::of(b"key"),
            };
            let opening = async {
                let handshake = client_tls.connector.shake_hands(opened).await?;
                handshake.finish(identity, &pb::Preface::default()).await
            };
            let (mut opened, mut accepted) =
                tokio::try_join!(opening, server_tls.accept(accepted, &[])).unwrap();
            opened.write_u64(7).await.and(opened.flush().await).unwrap();
            assert_eq!(accepted.read_u64().await.unwrap(), 7);
            let ends = [opened.can_send_files_directly(), accepted.can_send_files_directly()];
            assert_eq!(ends, [is_plain; 2], "{client:?} to {listening:?}, relayed: {is_relayed}");
            assert_eq!(opened.credential(), &Credential::Server(identity));
        }
    }

    #[tokio::test]
    async fn handshake_uses_x25519_without_a_second_try() {
        let server = server(None);
        let (ours, theirs) = tokio::io::duplex(BUFFER_BYTES);
        let shaking = server.connector.shake_hands(Connection::new(Box::new(ours), None));
        let (handshake, _accepted) = tokio::try_join!(shaking, server.acceptor.accept(theirs)).unwrap();
        let session = handshake.stream.get_ref().1;
        let group = session.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!((group, session.handshake_kind()), (Some(NamedGroup::X25519), Some(HandshakeKind::Full)));
    }
}
