//! The list of settings, and their stored form (docs/develop/formats.md).

use std::collections::BTreeMap;

use bytes::Bytes;
use gfs_client::fs::Error;
use s3s::{S3Error, s3_error};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::to_s3_error;
use crate::mapping::stored_metadata::encode_record;

/// The names of the extended attributes begin with this. Not with `trusted.gfs.s3`: users may write those.
const PREFIX: &str = "trusted.gfs.bucket.";
const VERSION: u32 = 1;

/// Defines [`Settings`]. Each line has a field, its stored name, and its largest stored size in bytes.
macro_rules! settings {
    ($($visibility:vis $field:ident: $kind:ty = $name:literal, $bytes_max:expr;)+) => {
        /// All settings of a bucket.
        #[derive(Clone, Default, Debug)]
        #[non_exhaustive]
        pub struct Settings {
            $($visibility $field: Option<$kind>,)+
        }

        /// The name and largest size of each setting.
        pub(crate) const LIMITS: &[(&str, usize)] = &[$(($name, $bytes_max)),+];

        impl Settings {
            /// `None` if this release does not know the setting, or can't read its value.
            pub(crate) fn decode_field(&mut self, name: &str, stored: &[u8]) -> Option<()> {
                match name {
                    $($name => self.$field = Some(decode(stored)?),)+
                    _ => return None,
                }
                Some(())
            }

            /// The stored form of each setting, in the order of [`LIMITS`]. It is empty if the bucket lacks the setting.
            pub(crate) fn encode_fields(&self) -> Vec<Bytes> {
                vec![$(self.$field.as_ref().map(encode).unwrap_or_default()),+]
            }
        }
    };
}

// The masters keep 64 KiB of extended attributes for a file, so the sizes must not add up to more.
settings! {
    pub lifecycle: crate::lifecycle::Lifecycle = "lifecycle", 24 << 10;
    pub(crate) cors: super::cors_rules::CorsRules = "cors", 8 << 10;
    pub(crate) encryption: super::encryption::DefaultEncryption = "encryption", 256;
    pub(crate) notifications: crate::notification_rules::Notifications = "notifications", 4 << 10;
    pub(crate) policy: crate::policy::stored::BucketPolicy = "policy", 24 << 10;
    pub(crate) public_access_block: crate::policy::stored::PublicAccessBlock = "public-access-block", 256;
    pub(crate) tags: crate::mapping::stored_metadata::Tags = "tags", 3 << 10;
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SettingsError {
    #[error(transparent)]
    Cluster(#[from] Error),
    #[error(
        "the bucket's setting {name:?} is damaged, or from a newer release: upgrade this program, or remove all \
         settings of the bucket with `gfs rm {file}`"
    )]
    Unreadable { name: String, file: String },
    #[error(
        "the bucket's setting {name:?} would take {bytes} bytes, but the limit is {bytes_max} bytes: use fewer rules or tags"
    )]
    TooLarge { name: &'static str, bytes: usize, bytes_max: usize },
    #[error("other programs keep changing the settings of this bucket: try again")]
    Contended,
}

impl From<SettingsError> for S3Error {
    fn from(error: SettingsError) -> Self {
        match error {
            SettingsError::Cluster(error) => to_s3_error(error),
            SettingsError::TooLarge { .. } => s3_error!(InvalidRequest, "{error}"),
            SettingsError::Unreadable { .. } | SettingsError::Contended => {
                s3_error!(ServiceUnavailable, "{error}")
            }
        }
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Versioned<T> {
    version: u32,
    value: T,
}

fn encode<T: Serialize>(value: &T) -> Bytes {
    encode_record(&Versioned { version: VERSION, value })
}

fn decode<T: DeserializeOwned>(stored: &[u8]) -> Option<T> {
    let stored: Versioned<T> = serde_json::from_slice(stored).ok()?;
    (stored.version == VERSION).then_some(stored.value)
}

impl Settings {
    /// Reads the extended attributes of this file. An empty value stands for a setting that was removed.
    pub(super) fn decode(file: &str, attributes: &BTreeMap<String, Bytes>) -> Result<Self, SettingsError> {
        let mut settings = Self::default();
        for (name, stored) in attributes.iter().filter(|(_, stored)| !stored.is_empty()) {
            let Some(name) = name.strip_prefix(PREFIX) else { continue };
            // Guard unreadable_settings: if it counted as missing, a rule that forbids something would be dropped.
            let unreadable = || SettingsError::Unreadable { name: name.to_owned(), file: file.to_owned() };
            settings.decode_field(name, stored).ok_or_else(unreadable)?;
        }
        Ok(settings)
    }

    /// The extended attributes to set, by name, so that a file with the `stored` ones has these settings.
    pub(super) fn differences(
        &self,
        stored: &BTreeMap<String, Bytes>,
    ) -> Result<Vec<(String, Bytes)>, SettingsError> {
        let mut differences = Vec::new();
        for (&(name, bytes_max), value) in LIMITS.iter().zip(self.encode_fields()) {
            let attribute = format!("{PREFIX}{name}");
            if stored.get(&attribute).map_or(value.is_empty(), |old| *old == value) {
                continue;
            }
            if value.len() > bytes_max {
                return Err(SettingsError::TooLarge { name, bytes: value.len(), bytes_max });
            }
            differences.push((attribute, value));
        }
        Ok(differences)
    }

    pub(crate) fn check_sizes(&self) -> Result<(), SettingsError> {
        self.differences(&BTreeMap::new()).map(drop)
    }

    /// Whether the public statements of the policy are off.
    pub(crate) fn restricts_public_access(&self) -> bool {
        self.public_access_block.is_some_and(|block| block.restrict)
    }

    pub fn is_empty(&self) -> bool {
        self.encode_fields().iter().all(Bytes::is_empty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::{Lifecycle, Rule};

    const STORED: &str = r#"{"version":1,"value":{"rules":[{"id":"a","expiry":{"days":3}}]}}"#;

    fn attributes(name: &str, value: &'static str) -> BTreeMap<String, Bytes> {
        BTreeMap::from([(name.to_owned(), value.into())])
    }

    fn with_rules(rules: Vec<Rule>) -> Settings {
        Settings { lifecycle: Some(Lifecycle { rules, ..Lifecycle::default() }), ..Settings::default() }
    }

    #[test]
    fn stored_settings_keep_their_format() {
        let stored = attributes("trusted.gfs.bucket.lifecycle", STORED);
        let settings = with_rules(vec![Rule::expiring_all("a", 3)]);
        assert_eq!(settings.differences(&BTreeMap::new()).unwrap(), Vec::from_iter(stored.clone()));
        assert_eq!(Settings::decode("f", &stored).unwrap().lifecycle, settings.lifecycle);
        assert_eq!(settings.differences(&stored).unwrap(), []);
        let removed = attributes("trusted.gfs.bucket.lifecycle", "");
        assert_eq!(Settings::default().differences(&stored).unwrap(), Vec::from_iter(removed.clone()));
        assert!(Settings::decode("f", &removed).unwrap().is_empty());
    }

    #[test]
    fn stored_tags_keep_their_format() {
        let stored = attributes("trusted.gfs.bucket.tags", r#"{"version":1,"value":{"team":"web"}}"#);
        let settings = Settings::decode("f", &stored).unwrap();
        assert_eq!(settings.tags.as_ref().unwrap()["team"], "web");
        assert_eq!(settings.differences(&BTreeMap::new()).unwrap(), Vec::from_iter(stored));
    }

    #[test]
    fn damaged_and_unknown_settings_never_count_as_missing() {
        for (name, value) in [
            ("trusted.gfs.bucket.lifecycle", "{"),
            ("trusted.gfs.bucket.lifecycle", r#"{"version":2,"value":{"rules":[]}}"#),
            ("trusted.gfs.bucket.lifecycle", r#"{"version":1,"value":{"rules":[{"id":"a","unless":1}]}}"#),
            ("trusted.gfs.bucket.future", STORED),
        ] {
            let error = Settings::decode("f", &attributes(name, value)).unwrap_err();
            assert_eq!(S3Error::from(error).code().as_str(), "ServiceUnavailable", "{name} {value}");
        }
        assert!(Settings::decode("f", &attributes("user.note", "x")).unwrap().is_empty());
    }

    #[test]
    fn each_setting_has_a_size_and_all_fit_into_a_file() {
        assert!(LIMITS.iter().map(|(_, bytes)| bytes).sum::<usize>() <= 64 << 10);
        let many = with_rules(vec![Rule::expiring_all(&"x".repeat(200), 3); 200]);
        assert!(matches!(many.differences(&BTreeMap::new()), Err(SettingsError::TooLarge { .. })));
    }
}
