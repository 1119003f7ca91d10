//! Lists the old versions and delete markers below a directory, in the order of S3.

use gfs_proto::id::EntryId;
use gfs_proto::versions::{VERSIONS_PAGE_MAX, VersionId};

use crate::lookup::file_versions::{self, VersionedName};
use crate::lookup::path_walk;
use crate::schema::address::Address;
use crate::schema::file_versions::{Edition, EditionKey, end_of_key, end_of_prefix, key_prefix};
use crate::schema::reply::Rejected;
use crate::schema::table::{Table, View};

/// Maximum number of file versions that one page looks at. It reaches that only if the caller may not see most of them.
const LOOKED_MAX: usize = 4 * VERSIONS_PAGE_MAX as usize;
/// Maximum number of rows that are read at a time. With a delimiter, batches start at one row and double: when a row
/// has a common prefix, the rest of its batch is discarded.
const BATCH_MAX: usize = 256;

/// What to list. The fields are those of `ListVersionsRequest`.
#[derive(Clone, Copy, Default, Debug)]
pub struct Selection<'a> {
    pub prefix: &'a str,
    pub is_one_key: bool,
    pub delimiter: &'a str,
    pub after_key: &'a str,
    pub after_version: Option<VersionId>,
    pub after_order: u64,
    pub skip_to: Option<VersionId>,
    pub limit: u32,
    pub only_public: bool,
}

#[derive(Default, Debug)]
pub struct FileVersionPage {
    /// The part of the keys that lies above the listed directory.
    pub base: String,
    pub file_versions: Vec<(EditionKey, Edition)>,
    /// Without `base`.
    pub common_prefixes: Vec<String>,
    pub more: bool,
    /// The last file version that was looked at, if the caller may not see it.
    pub skip_to: Option<VersionId>,
}

impl Selection<'_> {
    /// The beginning of a key, up to the first delimiter after the prefix.
    fn common_prefix<'k>(&self, key: &'k str) -> Option<&'k str> {
        let at =
            key.strip_prefix(self.prefix).filter(|_| !self.delimiter.is_empty())?.find(self.delimiter)?;
        key.get(..self.prefix.len() + at + self.delimiter.len())
    }

    /// The first row key of the page.
    fn start(&self, view: &dyn View, top: EntryId, base: &str) -> Result<Vec<u8>, Rejected> {
        let after = |place: &EditionKey| [place.row_key(), vec![0]].concat();
        let key = format!("{base}{}", self.after_key);
        let start = match (self.common_prefix(self.after_key), self.after_version) {
            _ if self.after_key.is_empty() => Vec::new(),
            (Some(common), _) => end_of_prefix(top, &format!("{base}{common}")),
            _ if self.after_order > 0 => after(&EditionKey { top, key, order: self.after_order }),
            (None, Some(id)) => file_versions::by_id(view, top, &key, id)?
                .map_or_else(|| key_prefix(top, &key), |(place, _)| after(&place)),
            (None, None) => end_of_key(top, &key),
        };
        let skipped = self.skip_to.map(|id| file_versions::place_of(view, top, id)).transpose()?.flatten();
        let first = key_prefix(top, &format!("{base}{}", self.prefix));
        Ok(start.max(first).max(skipped.as_ref().map(after).unwrap_or_default()))
    }
}

pub fn list(view: &dyn View, at: &Address, selection: &Selection<'_>) -> Result<FileVersionPage, Rejected> {
    let (ancestors, reached) = path_walk::resolve_existing_directories(view, at, at.follow)?;
    let missing: String = at.path.names().skip(reached).flat_map(|name| [name, "/"]).collect();
    let Some(VersionedName { top, key: base, .. }) = VersionedName::of(&ancestors, &missing) else {
        return Ok(FileVersionPage::default());
    };
    let prefix = format!("{base}{}", selection.prefix);
    let until =
        if selection.is_one_key { end_of_key(top.id, &prefix) } else { end_of_prefix(top.id, &prefix) };
    let listed_from = (!selection.is_one_key).then(|| prefix.matches('/').count());
    let limit = Some(selection.limit).filter(|limit| *limit > 0).unwrap_or(u32::MAX).min(VERSIONS_PAGE_MAX);
    let mut from = selection.start(view, top.id, &base)?;
    let vouched = (&ancestors[..], base.matches('/').count());
    let mut page = FileVersionPage { base, ..FileVersionPage::default() };
    let mut batch = if selection.delimiter.is_empty() { BATCH_MAX.min(limit as usize + 1) } else { 1 };
    let mut looked = 0;
    // Neighbours mostly come from the same directory.
    let mut last_verdict = None;
    loop {
        let rows = view.scan(Table::Entry, &from, &until, batch);
        let mut is_last = rows.len() < batch;
        batch = (2 * batch).min(BATCH_MAX);
        for row in rows {
            if looked == LOOKED_MAX || page.file_versions.len() + page.common_prefixes.len() == limit as usize
            {
                return Ok(FileVersionPage { more: true, ..page });
            }
            looked += 1;
            let (place, file_version) = file_versions::decode_file_version(&row)?;
            from = [row.0, vec![0]].concat();
            if last_verdict.as_ref().is_none_or(|(directories, _)| *directories != file_version.directories) {
                let may_see = file_versions::may_see(view, top, &file_version, listed_from)?
                    && (!selection.only_public
                        || file_versions::is_in_public_directories(
                            view,
                            (top, &file_version),
                            vouched,
                            listed_from,
                        )?);
                last_verdict = Some((file_version.directories.clone(), may_see));
            }
            // Guard public_versions: the caller lists for strangers, with its own rights.
            let is_hidden = matches!(last_verdict, Some((_, false)))
                || (selection.only_public && file_versions::is_private(view, &file_version)?);
            page.skip_to = is_hidden.then(|| file_version.unique_id(&place));
            if page.skip_to.is_some() {
                continue;
            }
            if let Some(common) =
                place.key.get(page.base.len()..).and_then(|key| selection.common_prefix(key))
            {
                from = end_of_prefix(top.id, &format!("{}{common}", page.base));
                page.common_prefixes.push(common.to_owned());
                (batch, is_last) = (1, false);
                break;
            }
            page.file_versions.push((place, file_version));
        }
        if is_last {
            return Ok(FileVersionPage { skip_to: None, ..page });
        }
    }
}
