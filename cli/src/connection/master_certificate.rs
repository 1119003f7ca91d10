//! Connects to a cluster with the certificate in a master's data directory. Anybody who can read that directory can act
//! as an administrator.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::BoxFuture;
use gfs_master::identity;
use gfs_proto::Environment;
use gfs_proto::access::Gate;
use gfs_proto::net::{Connection, Listener, Net};

use crate::exit::{self, usage_error};

const POLL: Duration = Duration::from_millis(50);

/// The masters that the user has given, or else the address of the master in `data`.
pub(crate) fn addresses(data: &Path, given: &[String]) -> Result<Vec<String>> {
    let shown = data.display();
    if let Err(error) = std::fs::read_dir(data) {
        let step = match error.kind() == io::ErrorKind::PermissionDenied {
            true => ": run this as root, or as the user of the master",
            false => "",
        };
        return Err(error).with_context(|| format!("can't read {shown}{step}"));
    }
    if !identity::has_started(data) {
        return Err(usage_error(format!("--data {shown}: no master has started in this directory")));
    }
    if !given.is_empty() {
        return Ok(given.to_vec());
    }
    let own = identity::last_address(data).map(|address| vec![address]);
    own.ok_or_else(|| {
        usage_error(format!("{shown} does not record its master's address: add --masters HOST:PORT"))
    })
}

/// An environment whose connections present the master's certificate; `None` if the master has no certificate.
pub(crate) fn environment(data: &Path) -> Result<Option<Environment>> {
    let gate = open_gate(data)?;
    Ok(gate.has_certificate().then(|| environment_of(&gate)))
}

fn open_gate(data: &Path) -> Result<Arc<Gate>> {
    Ok(Gate::open(&[data.to_owned()], &Environment::real())?)
}

fn environment_of(gate: &Arc<Gate>) -> Environment {
    let real = Environment::real();
    Environment { net: Arc::new(OnlyTls(gate.net(real.net.clone()))), ..real }
}

/// Like [`environment`], but waits up to `timeout` for the master to get a certificate that is not temporary.
pub(crate) async fn wait_for_certificate(data: &Path, timeout: Duration) -> Result<Environment> {
    let deadline = tokio::time::Instant::now().checked_add(timeout);
    loop {
        let gate = open_gate(data)?;
        let is_temporary = gate.policy().is_temporary;
        if gate.has_certificate() && !is_temporary {
            return Ok(environment_of(&gate));
        }
        if deadline.is_some_and(|deadline| tokio::time::Instant::now() >= deadline) {
            let what = format!("the master in {} has no certificate", data.display());
            let step = if is_temporary {
                "it gets one when all masters and shadows answer: start those that are off, or remove them"
            } else {
                "an unsecured cluster needs no login (`gfs access prepare` begins to secure it); in a secured one, \
                 start this master"
            };
            return Err(exit::error_with_advice(exit::OTHER, what, step));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Refuses connections without TLS. In a prepared cluster, a server's network falls back to plain connections, on which
/// a command would count as unauthenticated.
struct OnlyTls(Arc<dyn Net>);

impl Net for OnlyTls {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let connection = Some(self.0.connect(address).await?).filter(Connection::is_encrypted);
            connection
                .ok_or_else(|| io::Error::other(format!("{address} has no certificate of this cluster")))
        })
    }
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(address)
    }
}
