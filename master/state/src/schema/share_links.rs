//! The rows of share links, in the table `system` (docs/develop/decisions/0108). They begin with cluster version 22.
//!
//! ```text
//! key                                  value
//! 4d                                   LinkSummary, unless there is no link
//! 4d 01                                true: share links are turned off
//! 4e sha256(32)                        ShareLink
//! 4f 01 directory(8) name 00 sha256    nothing: the link ends when this name is removed
//! 4f 02 file(8) sha256                 nothing: the link ends when this file may be written
//! 4f 03 user 00 sha256                 nothing: the link ends with this user's token
//! 4f 04 expires_at(8) sha256           nothing: links by their dates
//! ```

use std::fmt;

use gfs_proto::access::{Fingerprint, LinkId};
use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;

use crate::schema::codec::record;

/// Maximum numbers of links. One command may have to end all of them.
pub(crate) const LINKS_MAX: u32 = 16_000;
pub(crate) const LINKS_OF_USER_MAX: usize = 1000;

pub(crate) const SUMMARY: [u8; 1] = [0x4d];
pub(crate) const TURNED_OFF: [u8; 2] = [0x4d, 0x01];
pub(crate) const LINKS: u8 = 0x4e;
pub(crate) const CONDITIONS: u8 = 0x4f;

record! {
    /// The root group has this row for each link. A volume has an equal one for each link to one of its files.
    pub struct ShareLink {
        secret: Fingerprint,
        user: String,
        /// The S3 key in whose name a gateway has made the link; or empty.
        key: String,
        file: EntryId,
        /// Without symbolic links.
        path: FilePath,
        /// For each name in the path, the directory that contains it.
        directories: Vec<EntryId>,
        created_at: UnixMs,
        expires_at: UnixMs,
    }
}

record! {
    #[derive(Copy, Default)]
    pub struct LinkSummary {
        count: u32,
        /// From this date on, all links have expired, and commands needn't look for them.
        until: UnixMs,
    }
}

/// Something on which links depend.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LinkCondition<'a> {
    Name { directory: EntryId, name: &'a str },
    Content(EntryId),
    User(&'a str),
    Date(UnixMs),
}

impl LinkCondition<'_> {
    /// What stands before the hashes of the links with this condition.
    pub(crate) fn prefix(self) -> Vec<u8> {
        match self {
            Self::Name { directory, name } => {
                [&[CONDITIONS, 1][..], &directory.raw().to_be_bytes(), name.as_bytes(), &[0]].concat()
            }
            Self::Content(file) => [&[CONDITIONS, 2][..], &file.raw().to_be_bytes()].concat(),
            Self::User(name) => [&[CONDITIONS, 3][..], name.as_bytes(), &[0]].concat(),
            Self::Date(date) => [&[CONDITIONS, 4][..], &date.raw().to_be_bytes()].concat(),
        }
    }
}

pub(crate) fn link_key(secret: Fingerprint) -> Vec<u8> {
    [&[LINKS][..], &secret.0].concat()
}

/// A key behind all that consist of this prefix and at most one hash.
pub(crate) fn end_of_hashes(prefix: &[u8]) -> Vec<u8> {
    [prefix, &[0xff; 33]].concat()
}

impl ShareLink {
    pub fn id(&self) -> LinkId {
        LinkId::of(self.secret)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = (EntryId, &str)> {
        self.directories.iter().copied().zip(self.path.names())
    }

    pub(crate) fn condition_keys(&self) -> Vec<Vec<u8>> {
        let names = self.names().map(|(directory, name)| LinkCondition::Name { directory, name });
        let others = [
            LinkCondition::Content(self.file),
            LinkCondition::User(&self.user),
            LinkCondition::Date(self.expires_at),
        ];
        names.chain(others).map(|condition| [&condition.prefix()[..], &self.secret.0].concat()).collect()
    }
}

impl fmt::Display for ShareLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "share link {} of {:?} to {} until {} ms",
            self.id(),
            self.user,
            self.path,
            self.expires_at
        )?;
        if self.key.is_empty() { Ok(()) } else { write!(f, ", for the key {:?}", self.key) }
    }
}
