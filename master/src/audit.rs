//! The audit log: one line of JSON for each change, login and refusal (docs/run/audit.md).

mod files;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gfs_proto::access::{Call, CallNotes, Caller};
use gfs_proto::method::{Audited, Method};
use gfs_proto::path::{FilePath, PATH_BYTES_MAX};
use gfs_proto::time::{Clock, Moment, UnixMs};
use gfs_proto::trace::{self, TraceId};
use gfs_proto::{Error, Retry};
use gfs_raft::AuditConfig;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};

use files::{AuditFiles, Message};

/// Maximum lines per [`STRANGER_PERIOD`] for unauthenticated callers. At this rate they need months to fill the log.
const STRANGER_LINES_MAX: u32 = 20;
const STRANGER_PERIOD: Duration = Duration::from_secs(60);
/// Each text in an audit line is cut after this many characters. Two paths of maximum length fit.
const TEXT_CHARS_MAX: usize = 9000;
const _: () = assert!(TEXT_CHARS_MAX > 2 * PATH_BYTES_MAX);
/// A lower limit for unauthenticated callers, because they control parts of the error texts.
const STRANGER_TEXT_CHARS_MAX: usize = 200;
/// How long a master that stops waits for its last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Ok,
    /// For lack of credentials or rights.
    Refused,
    Failed,
    /// The change may have happened.
    Unknown,
}

#[derive(Serialize)]
struct Line<'a> {
    time: String,
    /// `null` for unauthenticated callers and servers.
    user: Option<&'a str>,
    token: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    address: Option<String>,
    call: &'static str,
    what: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<&'a str>,
    result: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
    index: Option<u64>,
    /// The volume whose log `index` means; absent in the root group.
    #[serde(skip_serializing_if = "Option::is_none")]
    volume: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    trail: Option<TraceId>,
    /// How many lines of unauthenticated callers the rate limit dropped before this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped: Option<u64>,
}

#[derive(Debug, Default)]
struct StrangerLimit {
    period_began: Moment,
    written: u32,
    skipped: u64,
}

impl StrangerLimit {
    /// Applies the rate limit: `None` if the line must be dropped, else the number of lines dropped before it.
    fn admit(&mut self, now: Moment) -> Option<u64> {
        if now.since(self.period_began) >= STRANGER_PERIOD {
            (self.period_began, self.written) = (now, 0);
        }
        if self.written == STRANGER_LINES_MAX {
            self.skipped += 1;
            metrics::counter!("gfs_audit_skipped_lines_total").increment(1);
            return None;
        }
        self.written += 1;
        Some(std::mem::take(&mut self.skipped))
    }
}

/// Lines that this process has lost. It runs one master.
static LOST_LINES: AtomicU64 = AtomicU64::new(0);

pub(crate) fn lost_lines() -> u64 {
    LOST_LINES.load(Ordering::Relaxed)
}

fn count_lost_lines(count: u64) {
    LOST_LINES.fetch_add(count, Ordering::Relaxed);
    metrics::counter!("gfs_audit_lost_lines_total").increment(count);
}

pub(crate) struct AuditLog {
    config: AuditConfig,
    clock: Arc<dyn Clock>,
    /// The queue to the writer thread, which the first line starts. So an unsecured cluster has no audit thread or
    /// directory.
    queue: OnceLock<mpsc::Sender<Message>>,
    strangers: Mutex<StrangerLimit>,
    volume: OnceLock<FilePath>,
}

impl AuditLog {
    pub(crate) fn new(config: AuditConfig, clock: Arc<dyn Clock>) -> Self {
        Self { config, clock, queue: OnceLock::new(), strangers: Mutex::default(), volume: OnceLock::new() }
    }

    pub(crate) fn knows_volume(&self) -> bool {
        self.volume.get().is_some()
    }
    /// Names this master's volume in all further lines. A master that has just joined may not know it yet.
    pub(crate) fn set_volume(&self, path: Option<FilePath>) {
        if let Some(path) = path {
            self.volume.get_or_init(|| path);
        }
    }

    pub(crate) fn has_reads(&self) -> bool {
        self.config.reads
    }

    /// Queues the audit line of a finished call, if it needs one. Never waits. `notes` is `None` if no handler ran.
    pub(crate) fn record(
        &self,
        call: &Call,
        method: Method,
        audited: Audited,
        notes: Option<&CallNotes>,
        error: Option<&Error>,
    ) {
        let subject = notes.and_then(|notes| notes.subject.get());
        let has_begun_change = subject.is_some_and(|subject| subject.is_change);
        let is_change = audited == Audited::Always || (audited == Audited::AsLookup && has_begun_change);
        let result = match error {
            None => Outcome::Ok,
            Some(Error::Denied { .. } | Error::NotLoggedIn { .. }) => Outcome::Refused,
            // A call that only servers may make was turned away before its handler ran. That is a refusal, whatever the
            // error: such callers get `Unavailable`, because a permanent error would make an older chunkserver exit.
            Some(_) if notes.is_none() && method.is_only_for_servers() => Outcome::Refused,
            Some(Error::Unavailable { .. } | Error::NotLeader { .. } | Error::Internal { .. })
                if has_begun_change =>
            {
                Outcome::Unknown
            }
            Some(error) if has_begun_change || error.retry() == Retry::Never => Outcome::Failed,
            // Not logged: the call had no effect, and the caller will try again, usually at the leader.
            Some(_) => return,
        };
        if !(is_change || result == Outcome::Refused || (audited == Audited::AsLookup && self.config.reads)) {
            return;
        }
        // Until the cluster is secured, unauthenticated callers can change files. Never rate-limit those lines.
        let is_limited = matches!(call.caller, Caller::Link(_))
            || (matches!(call.caller, Caller::Stranger | Caller::Invited(_))
                && !(is_change && matches!(result, Outcome::Ok | Outcome::Unknown)));
        let skipped = if is_limited { self.strangers.lock().admit(self.clock.moment()) } else { Some(0) };
        let Some(skipped) = skipped else { return };
        let limit = if is_limited { STRANGER_TEXT_CHARS_MAX } else { TEXT_CHARS_MAX };
        let (user, server) = match &call.caller {
            Caller::Stranger | Caller::Link(_) => (None, None),
            Caller::User(user) => (Some(user), None),
            Caller::Invited(role) => (None, Some(format!("invited {}", role.name()))),
            Caller::Server(server) => (None, Some(format!("{} {:?}", server.role.name(), server.key))),
        };
        let error = error.map(Error::to_string);
        self.send(&Line {
            time: format_time(self.clock.wall()),
            user: user.map(|user| user.name.as_str()),
            token: user.map(|user| user.id),
            server,
            address: call.address.map(|address| address.ip().to_canonical().to_string()),
            call: method.name(),
            what: subject.map_or(method.name(), |subject| cut(&subject.what, limit)),
            path: subject.and_then(|subject| subject.path.as_deref()).map(|path| cut(path, limit)),
            target: subject.and_then(|subject| subject.target.as_deref()).map(|path| cut(path, limit)),
            result,
            error: error.as_deref().map(|error| cut(error, limit)),
            index: notes.map(|notes| notes.index.load(Ordering::Relaxed)).filter(|index| *index > 0),
            volume: self.volume.get().map(FilePath::as_str),
            trail: notes.and_then(|notes| notes.trail).or_else(trace::current),
            skipped: Some(skipped).filter(|skipped| *skipped > 0),
        });
    }

    fn send(&self, line: &Line<'_>) {
        let queue = self.queue.get_or_init(|| {
            // Publish the counter as 0: otherwise alerts would miss its first increase.
            count_lost_lines(0);
            AuditFiles::new(self.config.directory.clone(), self.config.headroom_bytes).start_writer()
        });
        if !serde_json::to_string(line).is_ok_and(|text| queue.try_send(Message::Line(text + "\n")).is_ok()) {
            count_lost_lines(1);
        }
    }

    /// Waits a little until the queued lines are written.
    pub(crate) async fn flush(&self) {
        let Some(queue) = self.queue.get() else { return };
        let (done, is_done) = oneshot::channel();
        let flushed = async { queue.send(Message::Flush(done)).await.is_ok() && is_done.await.is_ok() };
        if tokio::time::timeout(FLUSH_TIMEOUT, flushed).await != Ok(true) {
            tracing::warn!("the last lines of the audit log may be lost");
        }
    }
}

fn cut(text: &str, chars_max: usize) -> &str {
    text.char_indices().nth(chars_max).map_or(text, |(end, _)| &text[..end])
}

/// RFC 3339 in UTC, with milliseconds. The texts sort like the times.
fn format_time(time: UnixMs) -> String {
    let date = time::OffsetDateTime::from_unix_timestamp((time.raw() / 1000).cast_signed());
    let date = date.unwrap_or(time::OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second) = date.to_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{:03}Z", date.date(), time.raw() % 1000)
}

#[cfg(test)]
mod tests;
