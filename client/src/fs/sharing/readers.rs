//! Private directories, and what each user may read.

use gfs_types::access::{PRIVATE_ATTRIBUTE, PRIVATE_ON};
use gfs_types::pb;

use crate::fs::{At, Gfs, Result, User};

/// What the masters let a user do with a file or directory, as long as the user's token is valid.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct UserAccess {
    /// The user.
    pub user: User,
    /// Whether it may read the file, or list the directory.
    pub may_read: bool,
    /// Whether it may use the names in the directory.
    pub may_enter: bool,
    /// The rest of a sentence that begins with the user's name, such as "is in its group 2000 (mode 750)".
    pub reason: String,
}

impl Gfs {
    /// Sets whether a directory is private: what is made in it, or moved or copied into it, loses the rights of others.
    /// The entries that it has already stay as they are.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound); `WrongType` for a file; `PermissionDenied` for ordinary users;
    /// `Unsupported` below cluster version 22.
    pub async fn set_private(&self, at: impl Into<At>, is_private: bool) -> Result<()> {
        self.change_in_group(&at.into(), |core, at| async move {
            let request =
                pb::SetPrivateRequest { request: None, at: Some(at.to_request_address(true)?), is_private };
            core.masters.change_upgraded_and_observe(change_rpc!(sharing.set_private(request))).await
        })
        .await
    }

    /// Whether a directory is [private](Gfs::set_private). Ordinary users always get `false`.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound).
    pub async fn is_private(&self, at: impl Into<At>) -> Result<bool> {
        let at = at.into();
        let all = self.extended(at).await?;
        Ok(all.get(PRIVATE_ATTRIBUTE).is_some_and(|value| value == PRIVATE_ON))
    }

    /// What each user may do with an entry, by name. The masters answer with the checks that they apply to calls.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound); `PermissionDenied` except for administrators and gateways;
    /// `Unsupported` if the masters are too old.
    pub async fn user_access(&self, at: impl Into<At>) -> Result<Vec<UserAccess>> {
        self.list_user_access(&at.into(), "").await
    }

    /// Like [`Gfs::user_access`], for one user; `None` if there is no such user.
    ///
    /// # Errors
    /// As [`Gfs::user_access`].
    pub async fn access_of_user(&self, at: impl Into<At>, name: &str) -> Result<Option<UserAccess>> {
        Ok(self.list_user_access(&at.into(), name).await?.pop().filter(|found| found.user.name == name))
    }

    async fn list_user_access(&self, at: &At, only: &str) -> Result<Vec<UserAccess>> {
        self.read_in_group(at, |core, at| async move {
            let mut all: Vec<UserAccess> = Vec::new();
            loop {
                let after = all.last().map(|last| last.user.name.clone()).unwrap_or_default();
                let at = Some(at.to_request_address(true)?);
                let request = &pb::ListUserAccessRequest { at, after, only: only.to_owned() };
                let page = core.masters.ask_upgraded_leader(rpc!(sharing.list_user_access(request))).await?;
                let is_last = !page.more || page.users.is_empty();
                all.extend(page.users.into_iter().map(
                    |pb::UserAccess { user, may_read, may_enter, reason }| UserAccess {
                        user: User::from_wire(user.unwrap_or_default()),
                        may_read,
                        may_enter,
                        reason,
                    },
                ));
                if is_last {
                    return Ok(all);
                }
            }
        })
        .await
    }
}
