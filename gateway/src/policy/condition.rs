//! The conditions of a statement, and the facts of a request that they test.

use std::net::IpAddr;

use super::actions::{Action, Actions};
use super::network::Network;
use super::pattern::Pattern;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ConditionKey {
    Acl,
    CopySource,
    Delimiter,
    Encryption,
    MetadataDirective,
    Prefix,
    Referer,
    SecureTransport,
    SourceIp,
    UserName,
}

impl ConditionKey {
    pub(super) const NAMES: [(Self, &str); 10] = [
        (Self::Referer, "aws:Referer"),
        (Self::SecureTransport, "aws:SecureTransport"),
        (Self::SourceIp, "aws:SourceIp"),
        (Self::UserName, "aws:username"),
        (Self::Delimiter, "s3:delimiter"),
        (Self::Prefix, "s3:prefix"),
        (Self::Acl, "s3:x-amz-acl"),
        (Self::CopySource, "s3:x-amz-copy-source"),
        (Self::MetadataDirective, "s3:x-amz-metadata-directive"),
        (Self::Encryption, "s3:x-amz-server-side-encryption"),
    ];

    /// The keys that can differ between two requests of one caller to read the same object or prefix.
    pub(crate) const CHOSEN_BY_READER: [Self; 4] =
        [Self::Delimiter, Self::Referer, Self::SecureTransport, Self::SourceIp];

    /// The actions whose requests can have this key.
    pub(super) fn actions(self) -> Actions {
        match self {
            Self::Referer | Self::SecureTransport | Self::SourceIp | Self::UserName => Actions::ALL,
            Self::Prefix | Self::Delimiter => Actions::LISTS,
            Self::CopySource | Self::Encryption | Self::MetadataDirective => Action::PutObject.into(),
            Self::Acl => Actions::of(&[
                Action::CreateBucket,
                Action::PutBucketAcl,
                Action::PutObject,
                Action::PutObjectAcl,
                Action::PutObjectVersionAcl,
            ]),
        }
    }
}

/// The value that a request has for a condition key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Fact {
    #[default]
    Missing,
    /// It can't be trusted. It meets each `Deny` and no `Allow`.
    Unknown,
    /// It was tested when the multipart upload began. It meets each `Allow` and no `Deny`.
    TestedBefore,
    Text(String),
    Address(IpAddr),
}

/// Who sends a request, and how.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// `None` for an unsigned request.
    pub(crate) key_id: Option<String>,
    /// The name and id of the key's user.
    pub(crate) user: Option<(String, u32)>,
    values: [Fact; ConditionKey::NAMES.len()],
}

impl Facts {
    pub(crate) fn of_caller(key_id: Option<String>, user: Option<(String, u32)>) -> Self {
        let facts = Self { key_id, user, ..Self::default() };
        let name = facts.user_name().map_or(Fact::Missing, |name| Fact::Text(name.to_owned()));
        facts.with(ConditionKey::UserName, name)
    }
    pub(crate) fn with(mut self, key: ConditionKey, value: Fact) -> Self {
        self.values[key as usize] = value;
        self
    }
    pub(crate) fn value(&self, key: ConditionKey) -> &Fact {
        &self.values[key as usize]
    }
    /// The key's user, or else its id, as in MinIO.
    pub(super) fn user_name(&self) -> Option<&str> {
        self.user.as_ref().map(|(name, _)| name.as_str()).or(self.key_id.as_deref())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    Allow,
    Deny,
}

/// One of the values must fit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Test {
    Text(Vec<Pattern>),
    Address(Vec<Network>),
    /// `Null`: whether the key is missing.
    IsMissing(Vec<bool>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Condition {
    pub(super) key: ConditionKey,
    pub(super) test: Test,
    pub(super) is_negated: bool,
    pub(super) if_exists: bool,
    /// For people: the key, the operator and the values.
    pub(super) text: String,
}

impl Condition {
    pub(super) fn is_met(&self, facts: &Facts, asked: Actions, effect: Effect) -> bool {
        let fact = if self.key.actions().overlaps(asked) { facts.value(self.key) } else { &Fact::Missing };
        // A list has an empty prefix and delimiter if it names none. Both spellings must have the same result.
        let is_empty = matches!(fact, Fact::Text(text) if text.is_empty());
        let fits = match (fact, &self.test) {
            (Fact::Unknown, _) => return effect == Effect::Deny,
            (Fact::TestedBefore, _) => return effect == Effect::Allow,
            (Fact::Missing, _) => return self.is_met_without_key(),
            (_, Test::IsMissing(wanted)) => wanted.contains(&is_empty),
            _ if is_empty && self.if_exists => return true,
            (Fact::Text(text), Test::Text(patterns)) => {
                patterns.iter().any(|pattern| pattern.matches(text, facts.user_name()))
            }
            (Fact::Address(address), Test::Address(networks)) => {
                networks.iter().any(|network| network.contains(*address))
            }
            (Fact::Text(_), Test::Address(_)) | (Fact::Address(_), Test::Text(_)) => false,
        };
        fits != self.is_negated
    }

    pub(super) fn is_met_without_key(&self) -> bool {
        match &self.test {
            Test::IsMissing(wanted) => wanted.contains(&true),
            Test::Text(_) | Test::Address(_) => self.is_negated || self.if_exists,
        }
    }

    /// The patterns, if the condition is met by certain prefixes of lists.
    pub(super) fn selected_prefixes(&self) -> Option<&[Pattern]> {
        let Test::Text(patterns) = &self.test else { return None };
        (self.key == ConditionKey::Prefix && !self.is_negated).then_some(&patterns[..])
    }

    /// Whether only certain networks or users meet the condition. Anybody can send the other keys.
    pub(super) fn shuts_out_strangers(&self) -> bool {
        match &self.test {
            _ if self.is_negated => false,
            Test::Address(networks) => !networks.iter().any(|network| network.is_wide()),
            Test::Text(patterns) => {
                let is_fixed = |pattern: &Pattern| !pattern.has_wildcard() && !pattern.names_user();
                self.key == ConditionKey::UserName && !self.if_exists && patterns.iter().all(is_fixed)
            }
            Test::IsMissing(_) => false,
        }
    }
}
