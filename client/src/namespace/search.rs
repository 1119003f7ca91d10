//! Searches a directory tree by name, kind, length and modification time.

use std::sync::Arc;
use std::time::SystemTime;

use futures::stream::BoxStream;
use gfs_types::volume::Group;
use gfs_types::{Error, Result, pb};

use crate::state::core::Core;
use crate::state::master_group::MasterGroup;
use crate::values::address::At;
use crate::values::attributes::{Attributes, Kind, to_ns};

/// Describes the entries that [`Gfs::find`](crate::fs::Gfs::find) looks for. By default it finds all; each call narrows the
/// search.
///
/// In patterns `*` stands for any characters of a name, `?` for any one character, and `[a-z]` for one
/// character of this range. A `\` takes the next character literally.
///
/// ```
/// use gfs_client::{Kind, Search};
///
/// let large_logs = Search::new().name("*.log").kind(Kind::File).length_min(1 << 20);
/// ```
#[derive(Clone, PartialEq, Debug, Default)]
#[must_use]
pub struct Search(pb::FindRequest);

impl Search {
    /// Searches for everything.
    pub fn new() -> Self {
        Self::default()
    }
    setters! {
        /// Only names that match this pattern.
        pub fn name(self, pattern: impl Into<String>) => self.0.name = pattern.into();
        /// Only entries whose path below the start of the search matches this pattern, such as `/2026-*/*.log`.
        pub fn path(self, pattern: impl Into<String>) => self.0.path = pattern.into();
        /// Only entries of this kind. Call this several times to allow several kinds.
        pub fn kind(self, kind: Kind) => self.0.kinds.push(pb::FileKind::from(kind).into());
        /// Only files of at least this many bytes.
        pub fn length_min(self, bytes: u64) => self.0.length_min = Some(bytes);
        /// Only files of at most this many bytes.
        pub fn length_max(self, bytes: u64) => self.0.length_max = Some(bytes);
        /// Only entries that were modified at this time or later.
        pub fn modified_since(self, time: SystemTime) => self.0.modified_min_ns = Some(to_ns(time));
        /// Only entries that were modified at this time or earlier.
        pub fn modified_until(self, time: SystemTime) => self.0.modified_max_ns = Some(to_ns(time));
        /// How many levels below the start to search. With 1, only the entries directly in the directory are
        /// found. 0: no limit.
        pub fn depth_max(self, levels: u32) => self.0.depth_max = levels;
        /// Only entries that the search visits after this path below its start, such as `/2026/a`. It need not exist.
        pub fn after(self, path: impl Into<String>) => self.0.after = path.into();
        /// Also returns each directory that the search can't enter because the user may not list it, marked as
        /// [`Found::closed`]. Without this, and on masters of an older release, the search passes over them.
        pub fn report_closed(self) => self.0.report_closed = true;
    }

    pub(crate) fn first_after(&self) -> String {
        self.0.after.clone()
    }
    /// The same search for a volume below its start.
    pub(crate) fn with_start_above(mut self) -> Self {
        self.0.from_above = true;
        self
    }
}

/// An entry that [`Gfs::find`](crate::fs::Gfs::find) has found.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Found {
    /// The path of the entry below the start of the search, beginning with `/`; `/` is the start itself.
    pub path: String,
    /// The attributes of the entry.
    pub attributes: Attributes,
    /// Whether this is no match, but a directory that could not be entered: see [`Search::report_closed`]. If the
    /// directory also matches, it is returned as a match first.
    pub closed: bool,
}

/// What one group reports of a search.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all steps are matches")]
pub(crate) enum SearchStep {
    Found(Found),
    /// The search goes on in a volume, whose top is at this path below the start.
    Enters {
        volume: Group,
        path: String,
    },
}

impl SearchStep {
    /// For callers that can't enter volumes.
    pub(crate) fn into_found(self) -> Result<Found> {
        match self {
            Self::Found(found) => Ok(found),
            Self::Enters { .. } => Err(Error::HasVolumes {}),
        }
    }

    fn parse(found: pb::Found, freshness: pb::Freshness) -> Result<Self> {
        let attributes = Attributes::parse_lookup(found.file, freshness)?;
        Ok(match found.enters_volume {
            true => Self::Enters { volume: Group::of_id(attributes.id.raw()), path: found.path },
            false => Self::Found(Found { path: found.path, attributes, closed: found.closed }),
        })
    }
}

impl MasterGroup {
    #[gfs_transport::boxed]
    pub(crate) async fn find_page(
        &self,
        start: &At,
        search: Search,
        after: String,
    ) -> Result<(Vec<SearchStep>, Option<String>)> {
        let freshness = self.freshness(self.max_staleness());
        let at = Some(start.to_request_address(true)?);
        let request = pb::FindRequest { at, after, freshness: Some(freshness), ..search.0 };
        let reply = self.query_files_service(freshness, rpc!(files.find(request))).await?;
        self.observe_rev(reply.rev);
        let found = reply
            .found
            .into_iter()
            .map(|found| SearchStep::parse(found, freshness))
            .collect::<Result<_>>()?;
        if reply.next == request.after && !reply.next.is_empty() {
            return Err(Error::internal("the search is stuck: a master returned the same page again"));
        }
        Ok((found, Some(reply.next).filter(|next| !next.is_empty())))
    }
}

impl Core {
    /// Searches a directory tree without volumes. Returns entries sorted by path, fetched page by page. The masters search
    /// names and attributes, not file contents.
    pub(crate) fn find(
        self: &Arc<Self>,
        start: impl Into<At>,
        search: Search,
    ) -> BoxStream<'static, Result<Found>> {
        self.stream_pages(Ok(start.into()), search.0.after.clone(), move |core, start, after| {
            let search = search.clone();
            async move {
                let (page, next) = core.masters.find_page(&start, search, after).await?;
                Ok((page.into_iter().map(SearchStep::into_found).collect::<Result<_>>()?, next))
            }
        })
    }
}
