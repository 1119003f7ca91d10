//! What servers and clients share about tokens and S3 keys that expire (decision 0090).

use std::time::{Duration, SystemTime};

use crate::time::UnixMs;

/// Warnings begin this long before a token or key expires: longer than most holidays.
pub const WARNING_PERIOD: Duration = Duration::from_secs(14 * 24 * 3600);

/// The directories of the S3 keys, in the order in which keys move (`gateway/src/access_keys.rs`).
pub const KEY_DIRECTORIES: [&str; 2] = ["/.gfs/keys", "/.gfs/keys-under-policies"];
/// The extended attribute with the JSON of a key that expires. Older gateways don't read it, so they don't find the key.
/// The leader reads its field `expires_ms`, to warn.
pub const EXPIRING_KEY_RECORD: &str = "trusted.gfs.key.expiring";

/// A token or key is valid before its date, and for ever without one.
pub fn has_expired(expires: Option<UnixMs>, now: UnixMs) -> bool {
    expires.is_some_and(|date| date <= now)
}

pub fn to_system_time(ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}

/// Rounds down to milliseconds. Dates before 1970 become 0.
pub fn to_unix_ms(date: SystemTime) -> UnixMs {
    UnixMs::default().plus(date.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}
