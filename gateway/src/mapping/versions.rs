//! The ids of versions and the locks of objects, in the forms that S3 gives them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{Changes, Retention, RetentionMode, VersionId};
use hyper::HeaderMap;
use s3s::dto::{Timestamp, TimestampFormat};
use s3s::{S3Error, S3Result, s3_error};
use serde::{Deserialize, Serialize};

use crate::error::no_such_version;

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

/// The version that a request names; `None` for the latest one.
pub(crate) fn parse_version_id(text: Option<&str>) -> S3Result<Option<VersionId>> {
    text.filter(|text| !text.is_empty()).map(|text| text.parse().map_err(|_| no_such_version())).transpose()
}

/// The header `x-amz-version-id` of an object that was asked for by its key alone. It is left out for `null`.
pub(crate) fn version_header(id: VersionId) -> Option<String> {
    (id != VersionId::Null).then(|| id.to_string())
}

pub(crate) fn parse_mode(text: &str) -> Option<RetentionMode> {
    [RetentionMode::Governance, RetentionMode::Compliance].into_iter().find(|mode| mode_name(*mode) == text)
}
pub(crate) fn mode_name(mode: RetentionMode) -> &'static str {
    match mode {
        RetentionMode::Governance => "GOVERNANCE",
        RetentionMode::Compliance => "COMPLIANCE",
    }
}

pub(crate) fn parse_legal_hold(text: &str) -> Option<bool> {
    [true, false].into_iter().find(|is_on| legal_hold_name(*is_on) == text)
}
pub(crate) fn legal_hold_name(is_on: bool) -> &'static str {
    if is_on { "ON" } else { "OFF" }
}

/// Rounds up, so that no lock ends early. Dates before 1970 become 0.
fn to_unix_ms(date: Timestamp) -> u64 {
    let nanos = u128::try_from(time::OffsetDateTime::from(date).unix_timestamp_nanos()).unwrap_or_default();
    u64::try_from(nanos.div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
pub(crate) fn to_system_time(date: Timestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(to_unix_ms(date))
}

pub(crate) fn directory_has_no_lock() -> S3Error {
    s3_error!(
        NotImplemented,
        "a key that ends with a slash is a directory, which has no retention or legal hold: lock the objects below it"
    )
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RetainedUntil {
    GovernanceMs(u64),
    ComplianceMs(u64),
}

/// The lock that a request asks for a new object. Without a retention, the object gets the default of its bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct NewLock {
    retention: Option<RetainedUntil>,
    legal_hold: bool,
}

impl NewLock {
    pub(crate) fn from_request(headers: &HeaderMap) -> S3Result<Self> {
        let text = |name| {
            headers.get(name).filter(|value| !value.is_empty()).map(|value| value.to_str().unwrap_or("?"))
        };
        let invalid = |name: &str, wanted: &str| s3_error!(InvalidArgument, "{name} must be {wanted}");
        let retention = match (text(MODE), text(UNTIL)) {
            (None, None) => None,
            (Some(mode), Some(until)) => {
                let until = Timestamp::parse(TimestampFormat::DateTime, until)
                    .map_err(|_| invalid(UNTIL, "a date such as 2030-01-31T12:00:00Z"))?;
                Some(match parse_mode(mode).ok_or_else(|| invalid(MODE, "GOVERNANCE or COMPLIANCE"))? {
                    RetentionMode::Governance => RetainedUntil::GovernanceMs(to_unix_ms(until)),
                    RetentionMode::Compliance => RetainedUntil::ComplianceMs(to_unix_ms(until)),
                })
            }
            _ => return Err(s3_error!(InvalidArgument, "{UNTIL} and {MODE} must both be supplied")),
        };
        let legal_hold = text(LEGAL_HOLD).map_or(Some(false), parse_legal_hold);
        Ok(Self { retention, legal_hold: legal_hold.ok_or_else(|| invalid(LEGAL_HOLD, "ON or OFF"))? })
    }

    pub(crate) fn is_none(&self) -> bool {
        *self == Self::default()
    }
    pub(crate) fn retention(self) -> Option<Retention> {
        let (mode, until_ms) = match self.retention? {
            RetainedUntil::GovernanceMs(until_ms) => (RetentionMode::Governance, until_ms),
            RetainedUntil::ComplianceMs(until_ms) => (RetentionMode::Compliance, until_ms),
        };
        Some(Retention::new(mode, UNIX_EPOCH + Duration::from_millis(until_ms)))
    }
    /// The masters refuse a retention that has ended during a long upload, which could then never be completed.
    pub(crate) fn without_ended_retention(self, now: SystemTime) -> Self {
        let has_ended = self.retention().is_some_and(|retention| retention.until <= now);
        Self { retention: self.retention.filter(|_| !has_ended), ..self }
    }
    pub(crate) fn add_to(self, changes: Changes) -> Changes {
        let changes = self.retention().into_iter().fold(changes, Changes::retention);
        if self.legal_hold { changes.legal_hold(true) } else { changes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(headers: &[(&'static str, &str)]) -> Option<NewLock> {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        NewLock::from_request(&headers.collect()).ok()
    }

    #[test]
    fn lock_is_refused_unless_it_is_complete() {
        let until = (UNTIL, "2030-01-01T00:00:00Z");
        assert_eq!(parsed(&[(LEGAL_HOLD, "OFF"), (MODE, "")]), Some(NewLock::default()));
        for headers in [
            &[until][..],
            &[(MODE, "COMPLIANCE")],
            &[(MODE, "compliance"), until],
            &[(MODE, "COMPLIANCE"), (UNTIL, "2030-01-01")],
            &[(LEGAL_HOLD, "on")],
        ] {
            assert_eq!(parsed(headers), None, "{headers:?}");
        }
    }

    #[test]
    fn lock_keeps_its_format_and_never_ends_early() {
        let until = (UNTIL, "1970-01-01T01:00:01.0000001+01:00");
        let lock = parsed(&[(MODE, "COMPLIANCE"), until, (LEGAL_HOLD, "ON")]).unwrap();
        let stored = r#"{"retention":{"compliance_ms":1001},"legal_hold":true}"#;
        assert_eq!(serde_json::to_string(&lock).unwrap(), stored);
        assert_eq!(lock.without_ended_retention(UNIX_EPOCH + Duration::from_secs(1)), lock);
        let later = lock.without_ended_retention(UNIX_EPOCH + Duration::from_secs(2));
        assert_eq!(later, NewLock { retention: None, legal_hold: true });
    }
}
