//! The webhooks of a cluster. Each is an empty file in `/.gfs/webhooks`, with a record in an extended attribute.

use std::fmt;

use futures::TryStreamExt;
use gfs_client::fs::{Cause, Changes, Gfs, Result};
use gfs_proto::limits::{WEBHOOK_NAME_MAX, is_webhook_name};
use gfs_proto::path::FilePath;
use serde::{Deserialize, Serialize};

use crate::error::if_present;
use crate::http_post::{HttpTarget, PostError};
use crate::mapping::stored_metadata::encode_record;
use crate::settings::files::make_private_file;

const DIRECTORY: &str = "/.gfs/webhooks";
/// No user can read an attribute with the prefix of keys, not even root on a mount.
const RECORD: &str = "trusted.gfs.key.webhook";
const VERSION: u32 = 1;
/// Maximum size of address, token and certificates together. The masters keep 64 KiB of attributes for a file.
const RECORD_BYTES_MAX: usize = 48 << 10;

/// Where events are posted. The address and the token are secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Webhook {
    version: u32,
    #[serde(skip)]
    pub name: String,
    url: String,
    /// Buckets at or below this path may use the webhook.
    pub for_path: String,
    /// Sent in the header `Authorization`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The certificates that HTTPS trusts in place of the system's, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorities: Option<String>,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Webhook {
    pub fn new(name: &str, url: &str, for_path: &FilePath) -> Self {
        let (name, url, for_path) = (name.to_owned(), url.trim().to_owned(), for_path.to_string());
        Self { version: VERSION, name, url, for_path, token: None, authorities: None }
    }

    /// The scheme, host and port of the address. Its other parts may be secret.
    pub fn origin(&self) -> String {
        HttpTarget::origin_of(&self.url).unwrap_or_default()
    }

    pub(super) fn target(&self) -> Result<HttpTarget, PostError> {
        HttpTarget::parse_trusting(&self.url, self.authorities.as_deref())?.with_token(self.token.as_deref())
    }

    pub(crate) fn is_for(&self, bucket_path: &str) -> bool {
        let parsed = FilePath::parse(bucket_path).ok().zip(FilePath::parse(&self.for_path).ok());
        parsed.is_some_and(|(bucket, above)| bucket.is_within(&above))
    }

    pub(crate) fn decode(name: &str, stored: &[u8]) -> Result<Self, Cause> {
        let known = serde_json::from_slice::<Self>(stored).ok().filter(|webhook| webhook.version == VERSION);
        known.map(|webhook| Self { name: name.to_owned(), ..webhook }).ok_or_else(|| Cause::NotUpgraded {
            what: format!(
                "the webhook {name} is damaged, or from a newer release: upgrade this program, or add the webhook again"
            ),
        })
    }
}

pub(super) fn file_of(name: &str) -> Result<String, Cause> {
    if is_webhook_name(name) {
        return Ok(format!("{DIRECTORY}/{name}"));
    }
    Err(Cause::bad_argument(format!(
        "the name of a webhook must have 1 to {WEBHOOK_NAME_MAX} letters, digits, - and _"
    )))
}

/// Stores a webhook. With `replace` it takes the place of one with the same name, and gets its waiting events.
pub async fn add(fs: &Gfs, webhook: &Webhook, replace: bool) -> Result<()> {
    let (file, record) = (file_of(&webhook.name)?, encode_record(webhook));
    webhook.target().map_err(|error| Cause::bad_argument(format!("{error}: {}", error.step)))?;
    if record.len() > RECORD_BYTES_MAX {
        let what = "the webhook with its token and certificates".to_owned();
        return Err(
            Cause::TooLarge { what, size: record.len() as u64, limit: RECORD_BYTES_MAX as u64 }.into()
        );
    }
    let changes = Changes::new().extended(RECORD, record);
    if replace && if_present(fs.change(&file, changes.clone()).await)?.is_some() {
        return Ok(());
    }
    make_private_file(fs, &file, changes).await.map(drop)
}

pub async fn find(fs: &Gfs, name: &str) -> Result<Option<Webhook>> {
    let stored = if_present(fs.extended_value(file_of(name)?, RECORD).await)?.flatten();
    Ok(stored.map(|stored| Webhook::decode(name, &stored)).transpose()?)
}

/// All webhooks, by name.
pub async fn list(fs: &Gfs) -> Result<Vec<Webhook>> {
    let files =
        fs.list(DIRECTORY).stream().try_filter(|file| std::future::ready(is_webhook_name(&file.name)));
    let found = files.try_filter_map(|file| async move { find(fs, &file.name).await }).try_collect().await;
    Ok(if_present(found)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> Webhook {
        let plain = Webhook::new("a", "http://ann:secret@h:1/secret", &FilePath::parse("/s3/in").unwrap());
        Webhook { token: Some("secret".to_owned()), ..plain }
    }

    #[test]
    fn stored_webhooks_keep_their_format() {
        let stored =
            r#"{"version":1,"url":"http://ann:secret@h:1/secret","for_path":"/s3/in","token":"secret"}"#;
        assert_eq!(encode_record(&example()), stored);
        assert_eq!(Webhook::decode("a", stored.as_bytes()).unwrap(), example());
        assert!(Webhook::decode("a", stored.replace(":1,", ":2,").as_bytes()).is_err());
    }

    #[test]
    fn webhook_shows_no_secret_and_serves_only_its_path() {
        assert_eq!(
            format!("{} {:?}", example().origin(), example()),
            r#"http://h:1 Webhook { name: "a", .. }"#
        );
        assert_eq!(
            ["/s3/in", "/s3/in/b", "/s3/inbox", "/s3", ""].map(|path| example().is_for(path)),
            [true, true, false, false, false]
        );
    }
}
