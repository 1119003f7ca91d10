//! A server's side of access control: its key and certificates, the policy, and the connections that they admit.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use gfs_transport::Environment;
use gfs_transport::net::{Connection, Listener, Net};
use gfs_transport::tls::{HANDSHAKE, ServerTls, chain, login_error};
use gfs_types::access::{Caller, Credential, Fingerprint, Invitation, Mode, Monitors};
use gfs_types::time::{Clock, UnixMs};
use gfs_types::{Error, Result, pb};
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;

use super::certificate::{PrivateKey, RENEW_BEFORE};
use super::saved;
use super::strangers::Strangers;

const LOG_TARGET: &str = "gfs_proto::access::gate";

/// How long to wait for one disk when saving the credentials. The save still succeeds if another disk has them.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The server's access policy: the fields of [`pb::AccessPolicy`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Policy {
    pub serial: u64,
    pub mode: Mode,
    pub authorities: Vec<Fingerprint>,
    pub revoked: BTreeSet<Fingerprint>,
    pub open_metrics: bool,
    pub plain_data: bool,
    pub monitors: Monitors,
    pub is_temporary: bool,
}

impl From<&pb::AccessPolicy> for Policy {
    fn from(policy: &pb::AccessPolicy) -> Self {
        Self {
            serial: policy.serial,
            mode: Mode::from_wire(policy.mode),
            authorities: Fingerprint::from_wire(&policy.authorities),
            revoked: Fingerprint::from_wire(&policy.revoked),
            open_metrics: policy.open_metrics,
            plain_data: policy.plain_data,
            monitors: Monitors::from_wire(&policy.monitors, &policy.expiring_monitors),
            is_temporary: policy.is_temporary,
        }
    }
}

/// What a chunkserver needs to check chunk access tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ChunkTokenCheck {
    pub key: [u8; 32],
    pub oldest_epoch: u64,
}

impl std::fmt::Debug for ChunkTokenCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ChunkTokenCheck(from epoch {})", self.oldest_epoch)
    }
}

/// A server's credentials and access policy. Without a policy, the gate admits everybody and writes nothing to disk.
pub struct Gate {
    dirs: Vec<PathBuf>,
    clock: Arc<dyn Clock>,
    is_readable_by_others: bool,
    current: RwLock<Arc<Current>>,
    /// Held while the credentials are changed and saved.
    changing: tokio::sync::Mutex<()>,
    pass_check: RwLock<Option<ChunkTokenCheck>>,
    strangers: Mutex<Strangers>,
    /// Set on the leader, when all masters have a certificate of the temporary CA.
    are_masters_certified: AtomicBool,
}

#[derive(Clone, Default)]
struct Current {
    saved: pb::SavedCredentials,
    policy: Arc<Policy>,
    tls: Option<ServerTls>,
    /// Parsed from the certificates once, because each heartbeat needs them.
    certified_by: Vec<Fingerprint>,
    certificate_end: Option<UnixMs>,
    /// Each cancellation token closes one group of connections. After it is cancelled, a new one takes its place.
    plain_accepted: CancellationToken,
    plain_opened: CancellationToken,
    encrypted: CancellationToken,
}

impl Gate {
    /// Reads the credentials in a server's data directories. Blocks on the disks.
    pub fn open(dirs: &[PathBuf], environment: &Environment) -> Result<Arc<Self>> {
        let gate = Self::in_directories(dirs, environment);
        gate.switch_to(saved::load(dirs)?)?;
        Ok(gate)
    }

    /// A gate that starts open and saves nothing.
    pub fn in_memory(environment: &Environment) -> Arc<Self> {
        Self::in_directories(&[], environment)
    }

    fn in_directories(dirs: &[PathBuf], environment: &Environment) -> Arc<Self> {
        Arc::new(Self {
            dirs: dirs.to_vec(),
            clock: environment.clock.clone(),
            is_readable_by_others: dirs.iter().any(|dir| saved::is_readable_by_others(dir)),
            current: RwLock::default(),
            changing: tokio::sync::Mutex::default(),
            pass_check: RwLock::default(),
            strangers: Mutex::default(),
            are_masters_certified: AtomicBool::new(false),
        })
    }

    fn current(&self) -> Arc<Current> {
        self.current.read().clone()
    }
    pub fn policy(&self) -> Arc<Policy> {
        self.current.read().policy.clone()
    }
    pub fn mode(&self) -> Mode {
        self.current.read().policy.mode
    }
    /// Whether this is the hash of a monitor's token that has not expired.
    pub fn is_monitor(&self, token: Fingerprint) -> bool {
        self.policy().monitors.is_valid(token, self.clock.wall())
    }
    /// The CAs from which this server has a certificate.
    pub fn certified_by(&self) -> Vec<Fingerprint> {
        self.current.read().certified_by.clone()
    }
    pub fn has_certificate(&self) -> bool {
        self.current.read().tls.is_some()
    }
    /// The key of this server's certificates.
    pub fn key(&self) -> Option<PrivateKey> {
        Some(PrivateKey(self.current().saved.key.to_vec())).filter(|key| !key.0.is_empty())
    }

    /// Whether the certificates expire soon, are not valid today, or were not signed by the policy's CAs.
    pub fn needs_new_certificates(&self, now: UnixMs) -> bool {
        let Current { saved, policy, .. } = &*self.current();
        let is_valid_at = |date| chain::verify_chain(&saved.chain, &policy.authorities, Some(date)).is_ok();
        self.certified_by() != policy.authorities || !is_valid_at(now) || !is_valid_at(now.plus(RENEW_BEFORE))
    }

    /// What a chunkserver needs to check chunk access tokens, as the leader last sent it.
    pub fn pass_check(&self) -> Option<ChunkTokenCheck> {
        *self.pass_check.read()
    }
    pub fn set_pass_check(&self, check: ChunkTokenCheck) {
        *self.pass_check.write() = Some(check);
    }

    pub async fn set_policy(&self, policy: pb::AccessPolicy) -> Result<()> {
        self.change(|saved| saved.policy = Some(policy)).await
    }

    /// Sets the policy together with a key and its certificates.
    pub async fn set_certificates(
        &self,
        key: &PrivateKey,
        chain: Vec<Bytes>,
        policy: pb::AccessPolicy,
    ) -> Result<()> {
        self.change(|saved| {
            // Keep no spare key: after a theft of this disk, the server needs one that the thief lacks.
            saved.next_key = Bytes::new();
            saved.key = key.0.clone().into();
            saved.chain = chain;
            saved.policy = Some(policy);
        })
        .await
    }

    /// The key for which to request a certificate. It is saved first, so that a repeated request uses the same key.
    pub(super) async fn key_for_enrolment(&self, masters: &[String]) -> Result<PrivateKey> {
        let known = self.current().saved.next_key.to_vec();
        let key = if known.is_empty() { PrivateKey::generate()? } else { PrivateKey(known) };
        self.change(|saved| {
            saved.next_key = key.0.clone().into();
            if !masters.is_empty() {
                saved.masters = masters.to_vec();
            }
        })
        .await?;
        Ok(key)
    }

    pub(super) async fn note_used_invitation(&self, invitation: &Invitation) -> Result<()> {
        self.change(|saved| saved.used_invitation = invitation.hash().to_bytes()).await
    }

    /// Whether this server has used the invitation, and a CA that it names has ended since. Its file may have
    /// been left over, and must not make the server trust a thief of that CA's key.
    pub(super) fn is_outdated(&self, invitation: &Invitation) -> bool {
        let Current { saved, policy, .. } = &*self.current();
        saved.used_invitation == invitation.hash().to_bytes()
            && !invitation.authorities.iter().all(|ca| policy.authorities.contains(ca))
    }

    /// Changes and saves the credentials. The change applies even if saving fails: a full disk must not keep a server
    /// open to everybody.
    async fn change(&self, change: impl FnOnce(&mut pb::SavedCredentials)) -> Result<()> {
        let _turn = self.changing.lock().await;
        let old = self.current();
        let mut saved = old.saved.clone();
        change(&mut saved);
        if saved == old.saved {
            return Ok(());
        }
        saved.generation += 1;
        self.switch_to(saved)?;
        self.save_unlocked().await
    }

    /// Writes the credentials to each data directory, for example after a disk was added. Succeeds if one write does.
    pub async fn save(&self) -> Result<()> {
        let _turn = self.changing.lock().await;
        self.save_unlocked().await
    }

    async fn save_unlocked(&self) -> Result<()> {
        let current = self.current();
        let store_in = |dir: &PathBuf| {
            let dir = dir.clone();
            let current = current.clone();
            let storing = tokio::task::spawn_blocking(move || {
                saved::store(&dir, &current.saved).map_err(|error| format!("{}: {error}", dir.display()))
            });
            tokio::time::timeout(SAVE_TIMEOUT, storing)
        };
        let outcomes: Vec<_> =
            self.dirs.iter().map(store_in).collect::<FuturesUnordered<_>>().collect().await;
        let mut why = "the disks don't answer".to_owned();
        for outcome in outcomes {
            match outcome {
                Ok(Ok(Ok(()))) => return Ok(()),
                Ok(Ok(Err(error))) => why = error,
                Ok(Err(_)) | Err(_) => {}
            }
        }
        if self.dirs.is_empty() {
            Ok(())
        } else {
            Err(Error::unavailable(format!("can't save the credentials: {why}")))
        }
    }

    /// Switches to these credentials, and closes the connections that they no longer allow.
    fn switch_to(&self, saved: pb::SavedCredentials) -> Result<()> {
        let policy = saved.policy.as_ref().map_or_else(|| self.policy(), |policy| Arc::new(policy.into()));
        let key = PrivateKey(saved.key.to_vec());
        let tls = (!saved.chain.is_empty()).then(|| ServerTls::new(&key.0, &saved.chain)).transpose()?;
        let (certified_by, certificate_end) =
            (chain::authorities_of(&saved.chain), chain::expiry_of(&saved.chain));
        let mut current = self.current.write();
        let old = current.clone();
        let mut new = Current { saved, policy, tls, certified_by, certificate_end, ..Current::clone(&old) };
        let end = |group: &mut CancellationToken| std::mem::take(group).cancel();
        // Close the unencrypted connections that we opened: their peers may support TLS by now.
        end(&mut new.plain_opened);
        let has_ended_plain_data = old.policy.plain_data && !new.policy.plain_data;
        if new.policy.mode == Mode::Closed && (old.policy.mode != Mode::Closed || has_ended_plain_data) {
            end(&mut new.plain_accepted);
        }
        let has_lost_trust =
            old.policy.authorities.iter().any(|known| !new.policy.authorities.contains(known));
        if has_lost_trust || old.saved.key != new.saved.key {
            end(&mut new.encrypted);
        }
        if new.policy.mode != old.policy.mode {
            tracing::info!(target: LOG_TARGET, mode = ?new.policy.mode, "access mode set");
        }
        *current = Arc::new(new);
        Ok(())
    }

    /// Refuses everybody until a policy arrives; for a server with an invitation but no certificate yet. Not saved
    /// to disk, because a later start without an invitation must not stay secured.
    pub fn close_until_certified(&self) {
        Arc::make_mut(&mut self.current.write()).policy =
            Arc::new(Policy { mode: Mode::Closed, ..Policy::default() });
    }

    /// Ends the plain connections that this server has opened, so that it tries TLS again.
    pub fn end_plain_connections(&self) {
        let mut current = self.current.write();
        std::mem::take(&mut Arc::make_mut(&mut current).plain_opened).cancel();
    }

    /// Ends the time in which this master reaches the others without TLS. Returns whether it had ended before.
    pub fn note_masters_certified(&self) -> bool {
        let was_noted = self.are_masters_certified.swap(true, Ordering::SeqCst);
        self.end_plain_connections();
        was_noted
    }

    /// Whether other masters may still wait for the temporary CA, which must reach them without TLS.
    fn may_masters_lack_certificates(&self, policy: &Policy) -> bool {
        policy.is_temporary
            && policy.authorities.len() == 1
            && !self.are_masters_certified.load(Ordering::SeqCst)
    }

    /// Reads the first bytes of an accepted connection, after the TLS handshake if it begins with one. The caller limits
    /// the time.
    pub async fn accept(&self, mut connection: Connection) -> io::Result<(Connection, [u8; 4])> {
        let first = connection.sniff().await?;
        let current = self.current();
        if first[0] != HANDSHAKE {
            return Ok((connection.ending_with(&current.plain_accepted), first));
        }
        let tls = current.tls.as_ref().ok_or_else(|| io::Error::other("this server has no certificate"))?;
        let mut connection = tls.accept(connection, &current.policy.authorities).await?;
        let first = connection.sniff().await?;
        Ok((connection.ending_with(&current.encrypted), first))
    }

    /// Identifies a caller by its certificate. Only masters can look up tokens, so a token counts as a stranger here.
    pub fn identify(&self, credential: &Credential) -> Result<Caller> {
        match credential {
            Credential::Server(server) if self.current.read().policy.revoked.contains(&server.key) => {
                let what = "the key of this server is revoked: save a new invitation (`gfs invite chunkserver`) in \
                            the file that its --invited flag names";
                Err(Error::NotLoggedIn { what: what.to_owned() })
            }
            Credential::Server(server) => Ok(Caller::Server(*server)),
            Credential::None | Credential::Secret { .. } => Ok(Caller::Stranger),
        }
    }

    /// Counts the call of a client without credentials, for `gfs access status`.
    pub fn note_stranger(&self, address: Option<SocketAddr>, call: &'static str) {
        if let Some(address) = address.filter(|_| self.mode() != Mode::Open) {
            self.strangers.lock().record(address.ip(), call, self.clock.moment());
        }
    }

    pub fn report(&self) -> pb::AccessReport {
        pb::AccessReport {
            serial: self.policy().serial,
            certified_by: self.certified_by().iter().map(Fingerprint::to_bytes).collect(),
            strangers: self.strangers.lock().list(self.clock.moment()),
            readable_by_others: self.is_readable_by_others,
            certificate_end_ms: self.current().certificate_end.map(UnixMs::raw),
            ..Default::default()
        }
    }

    /// Wraps `inner` so that the connections that this server opens present its certificate.
    pub fn net(self: &Arc<Self>, inner: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(ServerNet { gate: self.clone(), inner, carries_keys: false })
    }

    /// Like [`Self::net`], for the masters' log. It contains keys, so it needs TLS even if the cluster is not secured.
    pub fn net_for_the_log(self: &Arc<Self>, inner: Arc<dyn Net>) -> Arc<dyn Net> {
        Arc::new(ServerNet { gate: self.clone(), inner, carries_keys: true })
    }
}

impl std::fmt::Debug for Gate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Gate({:?})", self.mode())
    }
}

struct ServerNet {
    gate: Arc<Gate>,
    inner: Arc<dyn Net>,
    carries_keys: bool,
}

impl ServerNet {
    async fn connect_as_server(&self, address: &str) -> io::Result<Connection> {
        let current = self.gate.current();
        let is_closed = current.policy.mode == Mode::Closed;
        match &current.tls {
            Some(tls) => {
                let plain = self.inner.connect(address).await?;
                match Box::pin(encrypt(tls, plain, &current.policy, address)).await {
                    Ok(connection) => return Ok(connection.ending_with(&current.encrypted)),
                    // Guard plain_when_closed: fall back to plain TCP only if the cluster is not secured.
                    Err(error) if is_closed => return Err(error),
                    // Guard keys_in_plain: only the temporary CA travels without TLS.
                    Err(error)
                        if self.carries_keys && !self.gate.may_masters_lack_certificates(&current.policy) =>
                    {
                        return Err(error);
                    }
                    Err(error) => {
                        tracing::debug!(target: LOG_TARGET, address, %error, "connecting without TLS")
                    }
                }
            }
            None if is_closed => return Err(io::Error::other("this server has no certificate yet")),
            None => {}
        }
        Ok(self.inner.connect(address).await?.ending_with(&current.plain_opened))
    }
}

async fn encrypt(
    tls: &ServerTls,
    plain: Connection,
    policy: &Policy,
    address: &str,
) -> io::Result<Connection> {
    let handshake = tls.connector.shake_hands(plain).await.map_err(|error| {
        let why = format!("this server's cluster has security keys and so requires TLS, but {address} does not answer with TLS ({error})");
        io::Error::new(error.kind(), why)
    })?;
    let server = handshake.verify(&policy.authorities, None).map_err(|_| {
        login_error(format!(
            "{address} has a certificate of another CA: either it belongs to another cluster, or one of the two \
             servers has missed a CA rotation. A server that has missed one needs a new invitation (--invited FILE)"
        ))
    })?;
    if policy.revoked.contains(&server.key) {
        return Err(io::Error::other(format!("the key of {address} is revoked")));
    }
    handshake.finish(server, &pb::Preface::default()).await
}

impl Net for ServerNet {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(self.connect_as_server(address))
    }
    fn connect_plain<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        self.inner.connect(address)
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(address)
    }
}
