//! The rules of a lifecycle in their stored form (docs/develop/formats.md), and what they select.

use std::num::NonZeroU32;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::Attributes;
use serde::{Deserialize, Serialize};

use crate::access_keys::KeyUser;
use crate::mapping::stored_metadata::Tags;

pub(super) const DAY_SECONDS: u64 = 86_400;
/// The end of the year 9999, in seconds since 1970. No later date can be written in a header.
const LAST_SECOND: u64 = 253_402_300_799;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Lifecycle {
    pub rules: Vec<Rule>,
    /// The header `x-amz-transition-default-minimum-object-size`. It changes nothing, but Terraform waits until it
    /// reads back what it has sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transition_minimum: Option<String>,
    /// The user whose key has stored the rules. They run with this user's rights, or else with the gateway's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<KeyUser>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Rule {
    pub id: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub disabled: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    pub filter: Filter,
    #[serde(default, skip_serializing_if = "is_default")]
    pub expiry: Option<Expiry>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub noncurrent: Option<Noncurrent>,
    /// Multipart uploads are aborted so many days after they began.
    #[serde(default, skip_serializing_if = "is_default")]
    pub upload_days: Option<u32>,
}

/// When the current version of an object expires.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Expiry {
    /// So many days after its last change.
    Days(u32),
    /// At this midnight, in seconds since 1970.
    Date(u64),
    /// Never. If true, a delete marker is removed once it is the only version of its key.
    Markers(bool),
}

/// When older versions expire. With both limits, a version must be past both.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Noncurrent {
    /// So many days after a version was replaced or deleted.
    #[serde(skip_serializing_if = "is_default")]
    pub days: Option<u32>,
    /// So many of the newest older versions stay.
    #[serde(skip_serializing_if = "is_default")]
    pub kept: Option<u32>,
}

/// Selects the objects that meet all of its conditions.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Filter {
    #[serde(skip_serializing_if = "is_default")]
    pub form: FilterForm,
    /// The beginning of the keys. It need not end at a slash.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub tags: Tags,
    #[serde(skip_serializing_if = "is_default")]
    pub above_bytes: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub below_bytes: Option<u64>,
}

/// How a filter was written in XML. Programs compare what they read back with what they have sent.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FilterForm {
    /// `Filter` with one condition, or none.
    #[default]
    Single,
    /// `Filter` with `And`.
    And,
    /// `Prefix` directly in the rule.
    Legacy,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What rules know of an object, or of one of its versions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Object<'a> {
    pub(crate) key: &'a str,
    /// `None` if it is unknown. Then no filter by size selects the object.
    pub(crate) length: Option<u64>,
    pub(crate) tags: &'a Tags,
    /// The time from which its age counts.
    pub(crate) since: SystemTime,
}

/// The time from which the age of an object counts. It is not the modification time: clients set that, so the files of
/// `gfs put -p` would expire at once. A directory doesn't become younger when its entries change.
pub(crate) fn start_of_age(entry: &Attributes) -> SystemTime {
    if entry.is_directory() && entry.modified == entry.changed { entry.created } else { entry.changed }
}

/// Divides time into days. Tests use shorter ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Calendar {
    day_seconds: u64,
}

impl Calendar {
    pub(crate) const UTC: Self = Self { day_seconds: DAY_SECONDS };

    pub(crate) fn with_day_of(seconds: NonZeroU32) -> Self {
        Self { day_seconds: seconds.get().into() }
    }
    pub(crate) fn day(self) -> Duration {
        Duration::from_secs(self.day_seconds)
    }
    /// The number of a day, counted from 1970.
    pub(crate) fn day_of(self, time: SystemTime) -> u64 {
        time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / self.day_seconds
    }

    /// The first midnight at which something has this age, as in S3.
    fn midnight_after(self, since: SystemTime, days: u32) -> SystemTime {
        let since = since.duration_since(UNIX_EPOCH).unwrap_or_default();
        let seconds = since.as_secs().saturating_add(u64::from(since.subsec_nanos() > 0));
        let day = seconds.div_ceil(self.day_seconds).saturating_add(days.into());
        from_seconds(day.saturating_mul(self.day_seconds))
    }
}

pub(super) fn from_seconds(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.min(LAST_SECOND))
}

impl Filter {
    pub(crate) fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }
    pub(crate) fn has_size(&self) -> bool {
        self.above_bytes.or(self.below_bytes).is_some()
    }

    fn selects(&self, object: &Object<'_>) -> bool {
        object.key.starts_with(self.prefix())
            && self.above_bytes.is_none_or(|above| object.length.is_some_and(|length| length > above))
            && self.below_bytes.is_none_or(|below| object.length.is_some_and(|length| length < below))
            && self.tags.iter().all(|(name, value)| object.tags.get(name) == Some(value))
    }
}

impl Rule {
    /// A rule by which all objects of a bucket expire.
    pub fn expiring_all(id: &str, days: u32) -> Self {
        Self { id: id.to_owned(), expiry: Some(Expiry::Days(days)), ..Self::default() }
    }

    /// When the current version of an object expires by this rule.
    pub(crate) fn expiry_of(&self, object: &Object<'_>, calendar: Calendar) -> Option<SystemTime> {
        match self.expiry.filter(|_| self.filter.selects(object))? {
            Expiry::Days(days) => Some(calendar.midnight_after(object.since, days)),
            Expiry::Date(seconds) => Some(from_seconds(seconds)),
            Expiry::Markers(_) => None,
        }
    }
}

impl Lifecycle {
    pub(crate) fn enabled_rules(&self) -> impl Iterator<Item = &Rule> {
        // Guard disabled_rule: every decision goes through here.
        self.rules.iter().filter(|rule| !rule.disabled)
    }

    /// When the current version of an object expires, and by which rule. The earliest date wins.
    pub(crate) fn expiry_of(&self, object: &Object<'_>, calendar: Calendar) -> Option<(SystemTime, &Rule)> {
        let dates = self.enabled_rules().filter_map(|rule| Some((rule.expiry_of(object, calendar)?, rule)));
        dates.min_by_key(|(date, _)| *date)
    }

    /// When a multipart upload is aborted.
    pub(crate) fn abort_date(&self, key: &str, began: SystemTime, calendar: Calendar) -> Option<SystemTime> {
        let rules = self.enabled_rules().filter(|rule| key.starts_with(rule.filter.prefix()));
        rules.filter_map(|rule| Some(calendar.midnight_after(began, rule.upload_days?))).min()
    }

    /// Whether an older version has expired. `newer` older versions of its key are newer than it, not counting markers.
    pub(crate) fn has_version_expired(
        &self,
        version: &Object<'_>,
        newer: u64,
        now: SystemTime,
        calendar: Calendar,
    ) -> bool {
        let limits = self
            .enabled_rules()
            .filter(|rule| rule.filter.selects(version))
            .filter_map(|rule| rule.noncurrent);
        limits.into_iter().any(|Noncurrent { days, kept }| {
            kept.is_none_or(|kept| newer >= kept.into())
                && days.is_none_or(|days| calendar.midnight_after(version.since, days) <= now)
        })
    }

    /// Whether a delete marker that is the only version of its key has expired. As in S3, it also does when it is as old
    /// as an expired object.
    pub(crate) fn has_lone_marker_expired(
        &self,
        key: &str,
        made: SystemTime,
        now: SystemTime,
        calendar: Calendar,
    ) -> bool {
        let marker = Object { key, length: None, tags: &Tags::new(), since: made };
        self.enabled_rules().any(|rule| match rule.expiry {
            Some(Expiry::Markers(removes)) => removes && rule.filter.selects(&marker),
            Some(Expiry::Days(_)) => rule.expiry_of(&marker, calendar).is_some_and(|date| date <= now),
            Some(Expiry::Date(_)) | None => false,
        })
    }
}
