//! Makes the directory of master 0 from a backup. The ConfigMap asks for that, so a waiting master needs no restart,
//! and no pod has the private key in its template.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;

use crate::error::{Error, Result};
use crate::gfs::Gfs;
use crate::release::Release;
use crate::wanted::Wanted;
use crate::{backups, secrets};

/// A backup of many millions of files takes minutes.
const TIME_MAX: Duration = Duration::from_secs(3000);

pub(super) struct Restore {
    file: String,
    key_secret: String,
    /// Of the pod that has the backups.
    address: String,
}

impl Restore {
    pub(super) async fn wanted(client: &Client, release: &Release) -> Result<Option<Self>> {
        let wanted = Wanted::read(client, release).await?;
        let restore = Self {
            file: wanted.value("restoreFile")?,
            key_secret: wanted.value("restoreKeySecret")?,
            address: wanted.value("restoreAddress")?,
        };
        Ok((!restore.file.is_empty()).then_some(restore))
    }

    /// Returns the name of the backup.
    pub(super) async fn run(
        &self,
        client: &Client,
        release: &Release,
        gfs: &Gfs,
        advertise: &str,
        data: &Path,
    ) -> Result<String> {
        let secret = release.api::<Secret>(client).get_opt(&self.key_secret).await?;
        let key = secret.as_ref().and_then(|secret| secrets::text(secret, "key")).ok_or_else(|| {
            Error::unusable(
                format!(
                    "there is no Secret {} with an entry named `key`, which must hold the private key that decrypts the backups",
                    self.key_secret
                ),
                format!("run `kubectl create secret generic {} --from-file key=FILE`", self.key_secret),
            )
        })?;
        let copy = data.with_extension("backup");
        let name = backups::fetch(&self.address, &self.file, &copy).await?;
        let (backup, data) = (copy.to_string_lossy(), data.to_string_lossy());
        // The key reaches no disk.
        let words =
            ["restore", &backup, "--closed", "--data", &data, "--listen", advertise, "--key", "/dev/stdin"];
        let restored = gfs.with_time_limit(TIME_MAX).output_with_input(&words, key.as_bytes()).await;
        std::fs::remove_file(&copy).map_err(Error::io(format!("remove {backup}")))?;
        restored?.checked()?;
        Ok(name)
    }
}
