//! The `NextVersionIdMarker` of a list. Clients delete a page before they ask for the next one, so the marker must tell
//! its place among the versions of a key even if its own version is gone.

use std::fmt;

use gfs_client::fs::VersionId;
use s3s::{S3Result, s3_error};

/// As text `e17.4711.e20`. A client may also send the id of a version alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PageMarker {
    /// The last version that was listed.
    pub(super) id: VersionId,
    pub(super) order: Option<u64>,
    /// The file that was listed as the current one of the key.
    pub(super) current: Option<VersionId>,
}

impl PageMarker {
    pub(crate) fn parse(text: &str) -> S3Result<Self> {
        let parse = || {
            let mut parts = text.splitn(3, '.');
            Some(Self {
                id: parts.next()?.parse().ok()?,
                order: parts.next().map(str::parse).transpose().ok()?,
                current: parts.next().map(str::parse).transpose().ok()?,
            })
        };
        parse().ok_or_else(|| s3_error!(InvalidArgument, "Invalid version id specified as marker"))
    }
}

impl fmt::Display for PageMarker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.order, self.current) {
            (None, _) => self.id.fmt(f),
            (Some(order), None) => write!(f, "{}.{order}", self.id),
            (Some(order), Some(current)) => write!(f, "{}.{order}.{current}", self.id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_round_trip_and_others_are_refused() {
        for text in ["null", "e17", "d5.5", "null.18446744073709551615.e20"] {
            assert_eq!(PageMarker::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "x", "e17.", "e17.-1", "e17.1.", "e17.1.e2.3"] {
            assert!(PageMarker::parse(text).is_err(), "{text}");
        }
    }
}
