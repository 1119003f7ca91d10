//! The health check about tokens and S3 keys that expire.

use std::time::Duration;

use gfs_proto::access::expiry::WARNING_PERIOD;
use gfs_proto::overview::{Color, Finding, Light};
use gfs_proto::text::show_rough_duration;
use gfs_proto::time::UnixMs;

use super::{Facts, Found, verb};

/// The warning stays for this long after the date. Then the expiry counts as intended.
const EXPIRED_SHOWN: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpiryFacts {
    pub tokens: ExpiryCounts,
    pub keys: ExpiryCounts,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExpiryCounts {
    /// How many expire within the warning period.
    pub expiring: u64,
    /// The time until the first of them expires.
    first_in: Option<Duration>,
    pub expired: u64,
    just_expired: u64,
}

impl ExpiryCounts {
    pub fn count(&mut self, expires: UnixMs, now: UnixMs) {
        let left = expires.since(now);
        if left.is_zero() {
            self.expired += 1;
            self.just_expired += u64::from(now.since(expires) < EXPIRED_SHOWN);
        } else if left <= WARNING_PERIOD {
            self.expiring += 1;
            self.first_in = Some(self.first_in.map_or(left, |first| first.min(left)));
        }
    }

    fn describe(&self, noun: &str) -> Option<String> {
        let Self { expiring, just_expired, .. } = *self;
        let past = (just_expired > 0).then(|| {
            format!("{just_expired} {noun}{} expired in the last day.", verb(just_expired, " has", "s have"))
        });
        let coming = self.first_in.map(show_rough_duration).map(|left| match expiring {
            1 => format!("1 {noun} expires in {left}."),
            _ => format!("{expiring} {noun}s expire soon, the first in {left}."),
        });
        past.into_iter().chain(coming).reduce(|past, coming| format!("{past} {coming}"))
    }
}

pub(super) fn judge(facts: &Facts, found: &mut Found) {
    for (counts, noun, command) in
        [(facts.expiry.tokens, "token", "user"), (facts.expiry.keys, "S3 key", "key")]
    {
        let Some(text) = counts.describe(noun) else { continue };
        let advice = format!("Renew each with `gfs {command} renew`, or remove it. This shows the dates:");
        found.add(
            Finding::new(Light::Expiry, Color::Yellow, text)
                .about(format!("{noun}s"))
                .advise(advice, format!("gfs {command} list")),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_lasts_from_two_weeks_before_to_a_day_after() {
        let day = |number: u64| UnixMs::from_raw(number * 86_400_000);
        let on_day_100 = |dates: &[u64]| {
            let mut counts = ExpiryCounts::default();
            dates.iter().for_each(|date| counts.count(day(*date), day(100)));
            counts.describe("token").unwrap_or_default()
        };
        assert_eq!(on_day_100(&[99, 115]), "");
        assert_eq!(on_day_100(&[114]), "1 token expires in 14 days.");
        assert_eq!(
            on_day_100(&[100, 103, 110]),
            "1 token has expired in the last day. 2 tokens expire soon, the first in 3 days."
        );
    }
}
