//! Fetches a server's certificates from the masters: first with an invitation, later with its current certificates.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_transport::Environment;
use gfs_transport::leader::MasterChannel;
use gfs_transport::tls::TokenNet;
use gfs_transport::tls::chain::verify_chain;
use gfs_types::access::{Fingerprint, Invitation, Role, decode_saved_text, split_saved_text};
use gfs_types::id::Uuid;
use gfs_types::{Error, Result, pb};

use super::Gate;
use super::certificate::{PrivateKey, PublicKey};

const LOG_TARGET: &str = "gfs_proto::access::enrollment";

/// How long one attempt looks for the leader.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Where a server finds its invitation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum InvitationSource {
    #[default]
    None,
    Given(Invitation),
    /// A file that is read whenever an invitation is needed. It may appear later, or never.
    File(PathBuf),
    /// The standard input of a server that has a certificate, and so does not wait for it.
    Piped(Arc<OnceLock<Invitation>>),
}

impl InvitationSource {
    pub fn load(&self) -> Result<Option<Invitation>> {
        let path = match self {
            Self::None => return Ok(None),
            Self::Given(invitation) => return Ok(Some(invitation.clone())),
            Self::Piped(invitation) => return Ok(invitation.get().cloned()),
            Self::File(path) => path,
        };
        let unusable =
            |why: &str| Error::bad_argument(format!("the invitation in {}: {why}", path.display()));
        let text = match std::fs::read(path) {
            Ok(bytes) => decode_saved_text(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(unusable(&error.to_string())),
        };
        let secrets = split_saved_text(&text).into_iter().filter_map(|part| part.secret);
        // The first invitation that is whole, or else the error of the first line.
        let Some(parsed) = secrets.map(|secret| Invitation::parse(&secret)).min_by_key(Result::is_err) else {
            return Ok(None);
        };
        match parsed {
            Err(Error::BadArgument { what }) => Err(unusable(&what)),
            parsed => parsed.map(Some),
        }
    }
}

/// A server that asks for certificates.
#[derive(Clone, Debug)]
pub struct Applicant {
    pub role: Role,
    pub uuid: Uuid,
    /// The cluster's id; empty if the server has never been a member.
    pub cluster: String,
    pub masters: Vec<String>,
}

impl Applicant {
    fn request(&self, key: &PrivateKey) -> Result<pb::CertifyRequest> {
        Ok(pb::CertifyRequest {
            cluster: self.cluster.clone(),
            master: self.role == Role::Master,
            uuid: self.uuid.bytes().to_vec().into(),
            public_key: key.public_key()?.to_bytes(),
            ..Default::default()
        })
    }
}

/// Fetches certificates from masters that one of the `trusted` CAs has certified: for the present key if they
/// know it, else for a new one. Without an invitation, this works only in a cluster that is not secured, for a server
/// that it knew when `gfs access prepare` ran.
pub async fn enroll(
    gate: &Gate,
    environment: &Environment,
    applicant: &Applicant,
    invitation: Option<&Invitation>,
    trusted: &[Fingerprint],
) -> Result<()> {
    if invitation.is_some_and(|invitation| gate.is_outdated(invitation)) {
        let what = "the masters refuse this server, and its invitation is from before a rotation of the CA (certificate authority): \
                    save a new invitation (`gfs invite`) in the file that this server's --invited flag names";
        return Err(Error::NotLoggedIn { what: what.to_owned() });
    }
    let invited_by = invitation.map_or(&[][..], |invitation| &invitation.masters);
    let key = gate.key_for_enrolment(invited_by).await?;
    let secret = invitation.map(Invitation::secret_bytes);
    let net = Arc::new(TokenNet::for_enrolment(environment.net.clone(), secret, trusted.to_vec())?);
    let addresses = [&applicant.masters, invited_by].concat();
    let masters = MasterChannel::new(&Environment { net, ..environment.clone() }, &addresses)?;
    let present = gate.key();
    let present_key = present.as_ref().map(PrivateKey::public_key).transpose()?;
    let request = pb::CertifyRequest {
        present_key: present_key.as_ref().map(PublicKey::to_bytes).unwrap_or_default(),
        ..applicant.request(&key)?
    };
    let ask = |master: gfs_transport::leader::Master| {
        let request = request.clone();
        async move { Ok(master.access().enroll(request).await?.into_inner()) }
    };
    let reply = masters.call(TIMEOUT, ask).await?;
    let is_present_signed = Some(signed_key(&reply)?) == present_key.as_ref().map(PublicKey::fingerprint);
    install(gate, &present.filter(|_| is_present_signed).unwrap_or(key), reply).await?;
    if let Some(invitation) = invitation {
        gate.note_used_invitation(invitation).await?;
    }
    tracing::info!(target: LOG_TARGET, "fetched a certificate");
    Ok(())
}

/// Fetches new certificates for the present key. The network of `environment` must be [`Gate::net`].
pub async fn renew(gate: &Gate, environment: &Environment, applicant: &Applicant) -> Result<()> {
    let key = gate
        .key()
        .ok_or_else(|| Error::internal("can't renew this server's certificate: the server has no key yet"))?;
    let request = applicant.request(&key)?;
    let ask = |master: gfs_transport::leader::Master| {
        let request = request.clone();
        async move { Ok(master.access().renew(request).await?.into_inner()) }
    };
    let masters = MasterChannel::new(environment, &applicant.masters)?;
    install(gate, &key, masters.call(TIMEOUT, ask).await?).await
}

/// The key for which the masters have sent certificates.
fn signed_key(reply: &pb::CertifyReply) -> Result<Fingerprint> {
    let trusted: Vec<_> =
        reply.policy.as_ref().map(|policy| Fingerprint::from_wire(&policy.authorities)).unwrap_or_default();
    verify_chain(&reply.chain, &trusted, None)
        .map(|server| server.key)
        .map_err(|_| Error::internal("the masters sent this server a certificate from an untrusted CA"))
}

async fn install(gate: &Gate, key: &PrivateKey, reply: pb::CertifyReply) -> Result<()> {
    if signed_key(&reply)? != key.public_key()?.fingerprint() {
        return Err(Error::internal("the certificate from the masters does not match this server's key"));
    }
    gate.set_certificates(key, reply.chain, reply.policy.unwrap_or_default()).await
}
