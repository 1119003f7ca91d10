//! The log of all calls that a server answers (GFS §5.3; docs/run/call-log.md; decision 0049). It has names, but neither
//! secrets nor file data. Nothing depends on its files.
//!
//! May use: `rotating_files`.

mod capture;
mod format;
mod merge;
mod messages;
#[cfg(test)]
mod tests;
mod writer;

pub use capture::LoggedFrames;
pub(crate) use capture::answer_and_log;
pub use format::{Item, Records, encode};
pub use gfs_types::pb::CallRecord;
pub use merge::{Gaps, MergedRecords};
pub use messages::{length_of_stripped, messages_as_json};
pub use writer::{CallLog, DIRECTORY, SIZE_MIN, running, start};

#[cfg(any(test, fuzzing))]
pub(crate) fn strip_request(call: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    messages::strip(messages::messages_of(call)?[0], bytes)
}
