//! Tries a token, and brings it up to date.
//!
//! A token names the masters and their CAs. Clients rewrite their file when these change, but a Secret is
//! mounted read-only. So the controller lets `gfs whoami` rewrite a copy.

use std::path::Path;

use gfs_output::User;

use crate::error::{Error, Result};
use crate::gfs::{Exit, Gfs};

pub(crate) struct Valid {
    /// Without the end of its line.
    pub(super) token: String,
    /// As in `gfs user list`.
    pub(super) kind: String,
}

/// `None` if the cluster refuses the token. Nobody else may use the file `copy` meanwhile.
pub(crate) async fn check(gfs: &Gfs, copy: &Path, token: &str) -> Result<Option<Valid>> {
    let failed = || Error::at_path("keep a token in", copy);
    tokio::fs::write(copy, token).await.map_err(failed())?;
    let identity = gfs.with_token_file(copy).one::<User>(&["whoami"]).await;
    let token = tokio::fs::read_to_string(copy).await.map_err(failed())?.trim().to_owned();
    tokio::fs::remove_file(copy).await.map_err(failed())?;
    match identity {
        Ok(User { kind, .. }) => Ok(kind.map(|kind| Valid { token, kind })),
        Err(error) if error.exit() == Some(Exit::Denied) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gfs::testing::scripted;

    async fn checked(script: &str) -> Result<Option<String>> {
        let directory = tempfile::tempdir().unwrap();
        let copy = directory.path().join("copy");
        let result = check(&scripted(directory.path(), script), &copy, "old").await;
        assert!(!copy.exists());
        result.map(|valid| valid.map(|valid| valid.token))
    }

    #[tokio::test]
    async fn rewritten_token_is_returned() {
        let script = r#"echo new > "$GFS_TOKEN_FILE"; echo '{"kind": "admin"}'"#;
        assert_eq!(checked(script).await.unwrap().unwrap(), "new");
    }

    #[tokio::test]
    async fn silent_cluster_has_not_refused_the_token() {
        assert_eq!(checked("exit 7").await.unwrap(), None);
        assert!(checked("exit 5").await.is_err());
    }
}
