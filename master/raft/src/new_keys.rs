//! Generates the keys of a cluster. They are random, so they are made before the command that stores them.

use gfs_proto::Result;
use gfs_proto::access::certificate::CertificateAuthority;
use gfs_proto::access::random_secret;
use gfs_proto::id::Uuid;
use gfs_state::schema::access::{AccessChange, SecretBytes};

/// The change that gives a cluster new keys.
pub fn prepare_with_new_keys(is_closed: bool, servers: Vec<Uuid>) -> Result<AccessChange> {
    Ok(AccessChange::Prepare {
        authority: CertificateAuthority::generate()?,
        pass_root: new_chunk_token_root()?,
        is_closed,
        servers,
    })
}

/// The change that gives a cluster a temporary CA, which may travel to the other masters without TLS.
pub fn prepare_with_temporary_ca(servers: Vec<Uuid>) -> Result<AccessChange> {
    let pass_root = SecretBytes(Vec::new());
    Ok(AccessChange::Prepare {
        authority: CertificateAuthority::generate()?,
        pass_root,
        is_closed: false,
        servers,
    })
}

pub fn new_chunk_token_root() -> Result<SecretBytes> {
    Ok(SecretBytes(random_secret()?.to_vec()))
}
