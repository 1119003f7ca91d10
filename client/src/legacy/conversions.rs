//! Leads from [`Gfs`] to [`Client`] and back, for programs that use both.

use crate::fs::{Admin, Gfs};
use crate::state::handle::Client;

impl Gfs {
    /// A client with the same session, for parts of a program that still use the calls of older releases.
    pub fn client(&self) -> &Client {
        &self.client
    }
}

impl From<Client> for Gfs {
    fn from(client: Client) -> Self {
        Self { client }
    }
}

impl Client {
    /// The files, directories and logs of this cluster, through the same session. New programs start with
    /// [`Gfs::connect`].
    pub fn fs(&self) -> Gfs {
        self.clone().into()
    }
    /// The calls for operators: servers, repairs, backups.
    pub fn admin(&self) -> Admin {
        self.fs().admin()
    }
}
