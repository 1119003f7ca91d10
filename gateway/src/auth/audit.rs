//! The audit lines of a gateway. The masters' audit log names only the lender of a right, and lacks refusals by policies.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::metrics::Metrics;

/// Unsigned requests get this many lines of each event in a `PERIOD`, so that strangers can't fill the log.
const UNSIGNED_LINES_MAX: u32 = 120;
const PERIOD: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Event {
    /// A `Deny` refuses the request.
    Denied,
    /// An `Allow` lends the right for a change.
    Lent,
    /// The request may change a setting of the bucket.
    Managed,
}

#[derive(Debug)]
pub(crate) struct Line<'a> {
    pub(crate) event: Event,
    pub(crate) operation: &'a str,
    pub(crate) bucket: &'a str,
    pub(crate) object: Option<&'a str>,
    /// `None` for an unsigned request.
    pub(crate) key: Option<&'a str>,
    pub(crate) user: Option<&'a str>,
    /// The client's address, or else that of the proxy.
    pub(crate) address: IpAddr,
    pub(crate) statement: Option<&'a str>,
}

#[derive(Default)]
pub(crate) struct Audit {
    /// For each event: when its period began, and the lines of unsigned requests since then.
    unsigned: Mutex<[Option<(Instant, u32)>; 3]>,
}

impl Audit {
    pub(crate) fn write(&self, line: &Line<'_>, metrics: &Metrics) {
        let &Line { event, operation, bucket, object, key, user, address, statement } = line;
        if key.is_none() && !self.take_unsigned_line(event, Instant::now()) {
            return metrics.audit_skipped_lines.increment(1);
        }
        let event = match event {
            Event::Denied => "denied",
            Event::Lent => "lent",
            Event::Managed => "managed",
        };
        // The log adds the id of the request, as `trail`.
        tracing::info!(event, operation, bucket, object, key, user, %address, statement, "audit");
    }

    fn take_unsigned_line(&self, event: Event, now: Instant) -> bool {
        let period = &mut self.unsigned.lock()[event as usize];
        let (began, lines) =
            period.filter(|(began, _)| now.duration_since(*began) < PERIOD).unwrap_or((now, 0));
        *period = Some((began, lines.saturating_add(1)));
        lines < UNSIGNED_LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_strangers_do_not_use_up_the_lines_of_changes() {
        let (audit, now) = (Audit::default(), Instant::now());
        let written = (0..1000).filter(|_| audit.take_unsigned_line(Event::Denied, now)).count();
        assert_eq!(written, UNSIGNED_LINES_MAX as usize);
        assert!(
            audit.take_unsigned_line(Event::Lent, now)
                && audit.take_unsigned_line(Event::Denied, now + PERIOD)
        );
    }
}
