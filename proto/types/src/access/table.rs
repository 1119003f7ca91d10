//! Checks who may call an RPC. The table of all calls is in `wire/method/table.rs`.

use super::{Caller, Mode, Role, UserKind, secured_error};
use crate::{Error, Result};

pub use crate::method::{Allowed, Method};

impl Method {
    pub fn allowed(self) -> Allowed {
        self.classes().allowed
    }

    /// Whether only servers make this call.
    pub fn is_only_for_servers(self) -> bool {
        matches!(self.allowed(), Allowed::Everybody | Allowed::Masters | Allowed::Chunkservers)
    }

    /// Whether a token for backups may make this call of administrators.
    fn is_for_backups(self) -> bool {
        matches!(self, Self::MastersBackup | Self::ChecksNoteBackup)
    }

    /// Whether the holder of a share link may make this call. `Locate` answers only for the link's file.
    fn is_for_links(self) -> bool {
        matches!(
            self,
            Self::SharingOpenLink | Self::MasterLocate | Self::MasterLeader | Self::MastersNextLeader
        )
    }

    pub fn check(self, caller: &Caller, mode: Mode) -> Result<()> {
        let allowed = self.allowed();
        let may = match caller {
            _ if allowed == Allowed::Everybody => true,
            Caller::Stranger => return self.check_stranger(mode),
            Caller::Invited(_) => false,
            Caller::Link(_) => self.is_for_links(),
            // A master counts as an administrator: it holds the certificate authority's key anyway.
            Caller::Server(server) if server.role == Role::Master => {
                !matches!(allowed, Allowed::Chunkservers | Allowed::Links)
            }
            Caller::Server(_) => matches!(allowed, Allowed::Members | Allowed::Chunkservers),
            Caller::User(user) if user.kind == UserKind::Backup && self.is_for_backups() => true,
            Caller::User(user) => match allowed {
                Allowed::Everybody | Allowed::Members | Allowed::Tokens => true,
                Allowed::Unconfined => user.confinement.is_none(),
                Allowed::FileUsers => !matches!(user.kind, UserKind::Monitor | UserKind::Backup),
                Allowed::Admins | Allowed::KeyHolders => user.kind == UserKind::Admin,
                Allowed::Monitors => matches!(user.kind, UserKind::Monitor | UserKind::Admin),
                Allowed::Gateways => matches!(user.kind, UserKind::Gateway | UserKind::Admin),
                Allowed::Masters | Allowed::Chunkservers | Allowed::Links => false,
            },
        };
        let who = match allowed {
            _ if may => return Ok(()),
            Allowed::Everybody | Allowed::Members | Allowed::Tokens => "it needs a token",
            Allowed::Unconfined => "it needs a token that is not confined to a directory",
            Allowed::FileUsers => "it needs a token that may use files",
            Allowed::Admins | Allowed::KeyHolders => "it needs the token of an administrator",
            Allowed::Monitors => "it needs the token of an administrator or a monitor",
            Allowed::Gateways => "it needs the token of a gateway or an administrator",
            Allowed::Masters => "only masters may call it",
            Allowed::Chunkservers => "only chunkservers may call it",
            Allowed::Links => "it needs a share link",
        };
        Err(Error::Denied { what: format!("{caller} may not call {}: {who}", self.name()) })
    }

    fn check_stranger(self, mode: Mode) -> Result<()> {
        match mode {
            Mode::Prepared if self.allowed() == Allowed::KeyHolders => Err(Error::NotLoggedIn {
                what: "this needs the token of an administrator, because the cluster has security keys: run \
                       `gfs login --data DIRECTORY` on the machine of a master"
                    .to_owned(),
            }),
            Mode::Prepared if self.allowed() == Allowed::Gateways => Err(Error::NotLoggedIn {
                what: "this needs the token of a gateway: `gfs user add NAME --gateway` makes one".to_owned(),
            }),
            Mode::Open | Mode::Prepared => Ok(()),
            // Return a retryable error: any other would make a chunkserver of an older release exit.
            Mode::Closed if self.is_only_for_servers() => Err(Error::unavailable(
                "this cluster is secured: make an invitation with `gfs invite`, and start this server with --invited",
            )),
            Mode::Closed => Err(secured_error()),
        }
    }
}
