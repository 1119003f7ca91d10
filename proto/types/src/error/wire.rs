//! How an [`Error`] is sent, so that older releases understand newer errors.
//!
//! An error is one JSON object, `{"Busy":{"what":".."}}`. Every release ignores fields that it does not know.
//! An error that release 0.1 (commit 5ff9131) lacks is sent as the most similar error of that release. The field
//! `newer` contains the real error:
//!
//! ```text
//! {"Busy":{"what":"..","newer":{"error":{"Later added":{..}},"text":"..","retry":"Later"}}}
//! ```
//! A release that knows the real error uses it. Other releases show its `text` and retry as `retry` says
//! ([`Error::Newer`]).
//!
//! Releases up to 0.17 know [`Error::Overloaded`] and [`Error::TruncationRuns`] only as a `Busy` with a fixed text. These two
//! are sent as that `Busy`, with the real error in the field `typed`, which those releases ignore.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{Error, Retry, elide_middle, truncate_text};
use crate::id::{ChunkHandle, ChunkVersion, DataId};

/// The content of the field `newer`.
#[derive(Debug, Serialize, Deserialize)]
struct NewerError {
    error: Value,
    text: String,
    /// Name of the [`Retry`].
    retry: Value,
}

impl Error {
    /// The bytes that carry this error over the wire.
    pub fn to_wire(&self) -> Vec<u8> {
        if let Some(what) = self.text_as_busy() {
            return serde_json::json!({"Busy": {"what": what, "typed": self}}).to_string().into_bytes();
        }
        if self.is_in_5ff9131() {
            return serde_json::to_vec(self).unwrap_or_default();
        }
        self.wrap_for_old_peers().and_then(|wrapped| serde_json::to_vec(&wrapped)).unwrap_or_default()
    }

    /// Reads the bytes of [`Error::to_wire`]; anything else becomes [`Error::Internal`].
    pub fn from_wire(bytes: &[u8]) -> Self {
        // Most errors lack the field `newer`: don't parse them twice.
        let decoded = if bytes.windows(NEWER.len()).any(|window| window == NEWER.as_bytes())
            && let Ok(mut fields) = serde_json::from_slice::<BTreeMap<String, Value>>(bytes)
            && let Some(newer) = fields.values_mut().find_map(|fields| fields.get_mut(NEWER).map(Value::take))
            && let Ok(NewerError { error, text, retry }) = serde_json::from_value(newer)
        {
            Ok(serde_json::from_value(error).unwrap_or_else(|_| {
                // If this release does not know the `Retry` value either, retry until the caller's deadline.
                let retry = serde_json::from_value(retry).unwrap_or(Retry::Later);
                Self::Newer { text, retry }
            }))
        } else {
            serde_json::from_slice(bytes)
        };
        match decoded {
            Ok(Self::Newer { text, retry }) => Self::Newer { text: truncate_text(&text), retry },
            Ok(Self::Busy { what }) => Self::behind_busy(&what, bytes).unwrap_or(Self::Busy { what }),
            Ok(error) => error,
            Err(_) => Self::internal("the server sent an error that this release can't decode"),
        }
    }

    fn text_as_busy(&self) -> Option<String> {
        if let Self::Overloaded { retry_after_ms } = self {
            return Some(format!("{OVERLOADED}{retry_after_ms} ms, so the master"));
        }
        let Self::TruncationRuns { chunks_left } = self else { return None };
        Some(format!("{TRUNCATION_RUNS}{chunks_left}, so the file"))
    }

    /// The error that was sent as this `Busy`. A master of release 0.17 or earlier sends only the text.
    fn behind_busy(what: &str, bytes: &[u8]) -> Option<Self> {
        let mut sent: Value = serde_json::from_slice(bytes).ok()?;
        if let Some(typed) = sent.pointer_mut("/Busy/typed")
            && let Ok(error) = serde_json::from_value::<Self>(typed.take())
            && error.text_as_busy().is_some()
        {
            return Some(error);
        }
        let number_after = |prefix| what.strip_prefix(prefix)?.split([' ', ',']).next()?.parse::<u32>().ok();
        let overloaded = number_after(OVERLOADED).map(|ms| Self::Overloaded { retry_after_ms: ms.into() });
        overloaded.or_else(|| number_after(TRUNCATION_RUNS).map(Self::truncation_runs))
    }

    fn wrap_for_old_peers(&self) -> serde_json::Result<Value> {
        let text = self.to_string();
        let retry = self.retry();
        let error = if let Self::Newer { .. } = self { Value::Null } else { serde_json::to_value(self)? };
        // Send errors that say what is not allowed as `BadArgument`, which release 0.1 prints at once. `nearest_old_error`
        // would make them internal errors.
        let nearest = if matches!(
            self,
            Self::NotLoggedIn { .. }
                | Self::Denied { .. }
                | Self::DeletionsStopped {}
                | Self::HoldsVolume { .. }
                | Self::Versions { .. }
                | Self::Elsewhere { .. }
                | Self::HasVolumes {}
                | Self::IsVolume { .. }
        ) {
            Self::BadArgument { what: elide_middle(&text) }
        } else {
            nearest_old_error(retry, elide_middle(&text))
        };
        let mut wrapped = serde_json::to_value(nearest)?;
        let newer = NewerError { error, text: truncate_text(&text), retry: serde_json::to_value(retry)? };
        let newer = serde_json::to_value(newer)?;
        if let Some(fields) = wrapped.as_object_mut().and_then(|error| error.values_mut().next()) {
            fields[NEWER] = newer;
        }
        Ok(wrapped)
    }

    /// Whether release 0.1 (commit 5ff9131) knows this error. Return false for new errors.
    fn is_in_5ff9131(&self) -> bool {
        match self {
            Self::Newer { .. }
            | Self::PassRefused { .. }
            | Self::NotUpgraded { .. }
            | Self::NotLoggedIn { .. }
            | Self::Denied { .. }
            | Self::Changed { .. }
            | Self::OverQuota { .. }
            | Self::DeletionsStopped {}
            | Self::Locked { .. }
            | Self::LockLost { .. }
            | Self::CrossesVolumes { .. }
            | Self::HoldsVolume { .. }
            | Self::Versions { .. }
            | Self::Elsewhere { .. }
            | Self::HasVolumes {}
            | Self::IsVolume { .. }
            | Self::VolumeUnavailable { .. }
            | Self::Unreadable { .. }
            | Self::TooFewShards { .. }
            | Self::Overloaded { .. }
            | Self::TruncationRuns { .. }
            | Self::SnapshotRuns { .. } => false,
            Self::BadPath { .. }
            | Self::BadArgument { .. }
            | Self::TooLarge { .. }
            | Self::NotFound { .. }
            | Self::AlreadyExists { .. }
            | Self::NotADirectory { .. }
            | Self::IsADirectory { .. }
            | Self::NotEmpty { .. }
            | Self::BadRename { .. }
            | Self::SessionExpired { .. }
            | Self::UnsupportedVersion { .. }
            | Self::WrongCluster { .. }
            | Self::WrongServer { .. }
            | Self::NotLeader { .. }
            | Self::TooOld { .. }
            | Self::NoSuchChunk { .. }
            | Self::VersionMismatch { .. }
            | Self::StaleTerm { .. }
            | Self::NotPrimary { .. }
            | Self::NotValidated { .. }
            | Self::Corrupt { .. }
            | Self::Sealed { .. }
            | Self::DataUnknown { .. }
            | Self::NotEnoughServers { .. }
            | Self::NoReplica { .. }
            | Self::MemberFailed { .. }
            | Self::CutOff { .. }
            | Self::GrantPending { .. }
            | Self::Busy { .. }
            | Self::Unavailable { .. }
            | Self::DiskFull { .. }
            | Self::MastersFull { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Internal { .. } => true,
        }
    }
}

/// Name of the field that contains an error that release 0.1 lacks.
const NEWER: &str = "newer";
/// These two texts are a wire format of older releases, and must not change.
const TRUNCATION_RUNS: &str = "a truncation is under way, chunks left: ";
const OVERLOADED: &str = "it gets more calls than it can answer, with a backlog of ";

/// An error that release 0.1 knows, and that has the same [`Retry`].
fn nearest_old_error(retry: Retry, text: String) -> Error {
    let handle = ChunkHandle::default();
    match retry {
        Retry::Never => Error::Internal { what: text },
        Retry::OtherMaster => Error::NotLeader { leader: None },
        Retry::Refresh => Error::NotPrimary { handle, version: ChunkVersion::NONE },
        Retry::OtherReplica => Error::NotValidated { handle, damaged: false },
        Retry::PushAgain => Error::DataUnknown { data: DataId::from_bytes([0; 16]) },
        Retry::NextChunk => Error::Sealed { handle },
        Retry::Later => Error::Busy { what: text },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An error that only a later release knows.
    const LATER: &str = r#"{"Busy":{"what":"the moon is down","newer":{"error":{"MoonIsDown":{"phase":3}},
        "text":"the moon is down","retry":"Refresh"}}}"#;

    #[test]
    fn unknown_errors_keep_their_text_and_advice() {
        let error = Error::from_wire(LATER.as_bytes());
        assert_eq!(error, Error::Newer { text: "the moon is down".into(), retry: Retry::Refresh });
        assert_eq!((error.retry(), error.to_string()), (Retry::Refresh, "the moon is down".to_owned()));
        // A server that does not know the error passes it on unchanged.
        assert_eq!(Error::from_wire(&error.to_wire()), error);
        let advice = Error::from_wire(LATER.replace("Refresh", "WaitForTheTide").as_bytes());
        assert_eq!(advice.retry(), Retry::Later);
    }

    #[test]
    fn release_5ff9131_reads_the_nearest_known_error() {
        for retry in [
            Retry::Never,
            Retry::OtherMaster,
            Retry::Refresh,
            Retry::OtherReplica,
            Retry::PushAgain,
            Retry::NextChunk,
            Retry::Later,
        ] {
            let newer = Error::Newer { text: "the moon is down".into(), retry };
            // Release 5ff9131 ignores the field `newer`.
            let nearest: Error = serde_json::from_slice(&newer.to_wire()).unwrap();
            assert!(nearest.is_in_5ff9131());
            assert_eq!(nearest.retry(), retry);
        }
    }

    #[test]
    fn numbers_of_a_busy_master_reach_old_and_new_clients() {
        let overloaded = "it gets more calls than it can answer, with a backlog of 250 ms, so the master";
        let truncating = "a truncation is under way, chunks left: 7, so the file";
        for (error, text) in
            [(Error::Overloaded { retry_after_ms: 250 }, overloaded), (Error::truncation_runs(7), truncating)]
        {
            let mut sent: Value = serde_json::from_slice(&error.to_wire()).unwrap();
            assert_eq!(
                (sent["Busy"]["what"].as_str(), sent["Busy"].get(NEWER)),
                (Some(text), None),
                "for an old client"
            );
            sent["Busy"]["what"] = "any words".into();
            assert_eq!(Error::from_wire(sent.to_string().as_bytes()), error, "from a new master");
            let of_old_master = serde_json::to_vec(&Error::Busy { what: text.to_owned() }).unwrap();
            assert_eq!(Error::from_wire(&of_old_master), error);
        }
    }

    /// Otherwise the error would change when a server passes it on. Found by fuzzing.
    #[test]
    fn text_of_a_busy_counts_if_its_other_fields_are_odd() {
        let what = format!("{OVERLOADED}5 ms");
        let busy = serde_json::json!({"Busy": {"what": what}});
        for sent in [
            serde_json::json!({"Busy": {"what": what, "typed": {"Overloaded": {}}}}),
            serde_json::json!({"Busy": {"what": what, "typed": busy}}),
            serde_json::json!({"Busy": {"what": "", "newer": {"error": busy, "text": "", "retry": "Later"}}}),
        ] {
            assert_eq!(
                Error::from_wire(sent.to_string().as_bytes()),
                Error::Overloaded { retry_after_ms: 5 }
            );
        }
    }
}
