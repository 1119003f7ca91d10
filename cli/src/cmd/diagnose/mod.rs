//! The commands that find out why something is wrong.
//!
//! May use: nothing beside it.

pub(crate) mod bundle;
pub(crate) mod calls;
pub(crate) mod explain;
pub(crate) mod log;

/// How many servers are asked at a time. Each silent one takes two seconds.
const SERVERS_AT_A_TIME: usize = 32;

/// Why a server gave no answer.
fn describe_silence(error: &gfs_client::fs::Error) -> String {
    let text = error.cause().map_or_else(|| error.to_string(), ToString::to_string);
    gfs_proto::text::escape_controls(text.trim_start_matches("unavailable: "))
}
