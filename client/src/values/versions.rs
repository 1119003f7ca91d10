//! Versions of files, retentions, and the object lock of a directory.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_types::pb;
use gfs_types::time::to_millis;
use gfs_types::versions::RetentionMode;

/// The latest date of a retention: the end of the year 9999.
const UNTIL_MAX_MS: u64 = 253_402_300_799_000;

/// Keeps a version from being removed until a date.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Retention {
    /// Who can end it early.
    pub mode: RetentionMode,
    /// When it ends, by the masters' clocks. They store milliseconds.
    pub until: SystemTime,
}

impl Retention {
    /// A retention that ends at this time.
    pub fn new(mode: RetentionMode, until: SystemTime) -> Self {
        Self { mode, until }
    }
    pub(crate) fn parse(retention: pb::Retention) -> Self {
        let until = UNIX_EPOCH + Duration::from_millis(retention.until_ms.min(UNTIL_MAX_MS));
        Self { mode: RetentionMode::compliance_if(retention.is_compliance), until }
    }
    pub(crate) fn to_message(self) -> pb::Retention {
        let until_ms = to_millis(self.until.duration_since(UNIX_EPOCH).unwrap_or_default());
        pb::Retention { is_compliance: self.mode == RetentionMode::Compliance, until_ms }
    }
}

/// The retention that a new file gets unless it comes with one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct DefaultRetention {
    /// Who can end it early.
    pub mode: RetentionMode,
    /// How long it lasts after the file has got its name.
    pub period: Duration,
    /// Whether the period was given in years of 365 days. S3 returns it in the unit that it was given in.
    pub is_in_years: bool,
}

impl DefaultRetention {
    /// A retention of this length.
    pub fn new(mode: RetentionMode, period: Duration) -> Self {
        Self { mode, period, is_in_years: false }
    }
    /// A retention of this many times 365 days.
    pub fn years(mode: RetentionMode, years: u32) -> Self {
        Self { mode, period: Duration::from_secs(u64::from(years) * 365 * 86_400), is_in_years: true }
    }
}

/// The settings of a locked directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct ObjectLock {
    /// What new files get.
    pub default: Option<DefaultRetention>,
    /// How far ahead a compliance retention may end. `None` keeps the present limit, which is ten years for a new lock.
    pub longest: Option<Duration>,
}

impl ObjectLock {
    /// A lock without a default retention.
    pub fn new() -> Self {
        Self::default()
    }
    /// Sets [`ObjectLock::default`](#structfield.default).
    #[must_use]
    pub fn with_default(self, default: impl Into<Option<DefaultRetention>>) -> Self {
        Self { default: default.into(), ..self }
    }
    /// Sets [`ObjectLock::longest`].
    #[must_use]
    pub fn with_longest(self, longest: Duration) -> Self {
        Self { longest: Some(longest), ..self }
    }

    pub(crate) fn parse(lock: pb::ObjectLock) -> Self {
        let default = lock.default_ms.map(|period| DefaultRetention {
            mode: RetentionMode::compliance_if(lock.is_compliance),
            period: Duration::from_millis(period),
            is_in_years: lock.is_in_years,
        });
        Self { default, longest: lock.longest_ms.map(Duration::from_millis) }
    }
    pub(crate) fn to_message(self) -> pb::ObjectLock {
        pb::ObjectLock {
            default_ms: self.default.map(|default| to_millis(default.period)),
            is_compliance: self.default.is_some_and(|default| default.mode == RetentionMode::Compliance),
            is_in_years: self.default.is_some_and(|default| default.is_in_years),
            longest_ms: self.longest.map(to_millis),
        }
    }
}
