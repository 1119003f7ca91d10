//! Limits that masters enforce and clients must keep. Each side derives its own constants from these.
//!
//! Programs of different releases work together, so none of these may get smaller.

use std::time::Duration;

/// How long a client with a slow clock may use a lease after its end.
pub const LEASE_GRACE: Duration = Duration::from_secs(5);
/// The leader removes an unfinished file that stays unchanged for this time.
pub const UNFINISHED_IDLE_MAX: Duration = Duration::from_secs(15 * 60);
/// Maximum number of drafts in one answer.
pub const DRAFTS_MAX: u32 = 64;
/// Most chunkservers that a client can ask the masters to avoid for its drafts.
pub const LATE_SERVERS_MAX: usize = 16;
/// Maximum number of unacknowledged requests of a session. It decides what a command does: it can't grow either.
pub const SESSION_REQUESTS_MAX: u32 = 1024;
/// Maximum number of ids for new files that one command reserves. It can't grow either, for the same reason.
pub const RESERVED_IDS_MAX: u32 = 1 << 16;

/// Longest name of a webhook, in bytes. The row of a bucket has the names of its webhooks.
pub const WEBHOOK_NAME_MAX: usize = 64;

/// Whether this name is safe in a path and in an ARN.
pub fn is_webhook_name(name: &str) -> bool {
    let is_plain = |letter: u8| letter.is_ascii_alphanumeric() || matches!(letter, b'-' | b'_');
    (1..=WEBHOOK_NAME_MAX).contains(&name.len()) && name.bytes().all(is_plain)
}
/// How long a chunkserver holds a read that waits for new bytes.
pub const COMMIT_WAIT: Duration = Duration::from_secs(1);
/// How long a master waits for the server to which it relays a question.
pub const RELAY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the lock file for an append across the border of a chunk counts. Its holder has given up by then.
pub const BORDER_LOCK_LIFE: Duration = Duration::from_secs(20);
