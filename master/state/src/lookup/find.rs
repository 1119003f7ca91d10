//! Searches a tree in the order of paths: each directory comes before its entries, and names are sorted. A
//! page visits a limited number of entries and says where the next page begins. Directories that the view's actor may
//! not list are found, but not entered.

use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_proto::pattern::{PathPattern, Pattern};

use crate::lookup::read::{self, NameFilter};
use crate::lookup::{path_permissions, path_walk, permissions};
use crate::schema::actor::{READ, SEARCH};
use crate::schema::address::Address;
use crate::schema::format::Entry;
use crate::schema::reply::Rejected;
use crate::schema::table::{Row, Table, View};

/// Maximum number of entries that one page visits, so that a search with few matches can't tie up a master.
pub(crate) const VISITED_MAX: usize = 10_000;
/// Number of names read from a directory at one time. Unvisited ones are kept while a subdirectory is searched.
const BATCH: usize = 256;
/// Number of entries read at one time: as many as RocksDB looks up together.
const ENTRIES_BATCH: usize = 32;

pub struct Search<'a> {
    /// The entry where the search starts. The search also visits this entry.
    pub at: Address,
    /// A pattern for the entry's own name.
    pub name: Option<Pattern>,
    /// A pattern for the whole path of the entry, relative to the start.
    pub path: Option<PathPattern>,
    /// Maximum depth below the start; `u32::MAX` for no limit.
    pub depth_max: u32,
    /// In a volume: whether the search may start at the copy of a directory above it.
    pub is_from_above: bool,
    /// An additional condition on the entry.
    pub matches: &'a dyn Fn(&Entry) -> bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SearchPage {
    /// The entries that were found, with their paths. The path of the start is `/`.
    pub items: Vec<(String, Entry)>,
    /// The directories that were not entered, in the order of the search: the actor may not list them, or they are stubs.
    pub closed: Vec<ClosedDirectory>,
    /// The path after which the next page begins; `None` on the last page.
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClosedDirectory {
    pub items_before: usize,
    pub path: String,
    pub entry: Entry,
}

impl Search<'_> {
    /// Returns the page after the path `after`, or the first page if `after` is `None`. Entries that move between two
    /// pages may be missed, or found twice.
    pub fn page(
        &self,
        view: &dyn View,
        after: Option<&FilePath>,
        limit: usize,
    ) -> Result<SearchPage, Rejected> {
        let look_up = if self.is_from_above { path_walk::look_up_even_stand_in } else { path_walk::look_up };
        let start = look_up(view, &self.at)?;
        if start.is_directory() && self.path.is_none() {
            permissions::check_list(view, &start, &self.at)?;
        }
        let mut visited = 0;
        let mut found = SearchPage::default();
        let mut stack = match after {
            Some(after) => self.reopen_directories(view, &start, after, &mut found.closed)?,
            None => {
                visited = 1;
                let is_wanted =
                    self.path.as_ref().is_none_or(|path| path.names().is_empty()) && self.is_wanted(&start);
                found.items.extend(is_wanted.then(|| ("/".to_owned(), start.clone())));
                self.open_directory(view, &start, String::new(), 0, "").into_iter().collect()
            }
        };
        while let Some(level) = stack.last_mut() {
            let Some(entry) = level.next_matching_entry(view, limit.clamp(1, ENTRIES_BATCH))? else {
                stack.pop();
                continue;
            };
            let path = [level.path.as_str(), entry.name()].join("/");
            let depth = level.depth + 1;
            visited += 1;
            // No page ends at such a stub: the next one would report it again.
            if self.enters_volume(&entry, depth) {
                found.closed.push(ClosedDirectory { items_before: found.items.len(), path, entry });
                continue;
            }
            if self.matches_at_depth(depth, &entry) {
                found.items.push((path.clone(), entry.clone()));
            }
            if self.is_closed(view, &entry, depth) {
                let items_before = found.items.len();
                found.closed.push(ClosedDirectory { items_before, path: path.clone(), entry: entry.clone() });
            }
            if entry.is_directory() {
                stack.extend(self.open_directory(view, &entry, path.clone(), depth, ""));
            }
            if found.items.len().max(found.closed.len()) >= limit.max(1) || visited >= VISITED_MAX {
                found.next = (!stack.is_empty()).then_some(path);
                break;
            }
        }
        Ok(found)
    }

    fn is_wanted(&self, entry: &Entry) -> bool {
        let is_copy = entry.is_stand_in() && !entry.is_stub();
        !is_copy && self.name.as_ref().is_none_or(|name| name.matches(entry.name())) && (self.matches)(entry)
    }

    /// Whether this is a stub, below which entries can match.
    fn enters_volume(&self, entry: &Entry, depth: u32) -> bool {
        entry.is_stub()
            && depth < self.depth_max
            && self.path.as_ref().is_none_or(|path| path.names().len() > depth as usize)
    }

    /// Whether an entry at this depth matches. The names in its path were already matched against the path pattern
    /// on the way down, so only the depth is compared with that pattern.
    fn matches_at_depth(&self, depth: u32, entry: &Entry) -> bool {
        self.path.as_ref().is_none_or(|path| path.names().len() == depth as usize) && self.is_wanted(entry)
    }

    /// Whether the search would enter this directory if the actor had the right.
    fn is_closed(&self, view: &dyn View, entry: &Entry, depth: u32) -> bool {
        let Some(actor) = view.actor().filter(|_| entry.is_directory() && depth < self.depth_max) else {
            return false;
        };
        match self.path.as_ref().map(|path| path.names().get(depth as usize)) {
            Some(None) => false,
            // A pattern without wildcards names one entry, so the actor needs no right to list the directory.
            Some(Some(pattern)) if pattern.literal().is_some() => !actor.may(entry, SEARCH),
            Some(Some(_)) | None => !actor.may(entry, READ | SEARCH),
        }
    }

    /// Prepares a visit to the entries of a directory; `None` if none of them can match.
    fn open_directory(
        &self,
        view: &dyn View,
        entry: &Entry,
        path: String,
        depth: u32,
        after: &str,
    ) -> Option<OpenDirectory> {
        if !entry.is_directory() || depth >= self.depth_max || self.is_closed(view, entry, depth) {
            return None;
        }
        let pattern = match &self.path {
            Some(path) => Some(path.names().get(depth as usize)?.clone()),
            None => None,
        };
        // At the maximum depth, the search enters no directories, so it can skip all names that don't match.
        let is_last = depth + 1 == self.depth_max;
        let pattern = pattern.or_else(|| self.name.clone().filter(|_| is_last));
        let prefix = pattern.as_ref().map(Pattern::prefix).unwrap_or_default();
        let (from, until) = NameFilter { after, prefix: &prefix }.key_range(entry.id);
        let (rows, entries) = (Vec::new().into_iter(), Vec::new().into_iter());
        Some(OpenDirectory {
            directory: entry.id,
            path,
            depth,
            pattern,
            from,
            until,
            rows,
            entries,
            is_read: false,
        })
    }

    /// Reopens the directories on the path where the previous page ended, down to the last one that still exists. A stub
    /// on that path is added to `closed`.
    fn reopen_directories(
        &self,
        view: &dyn View,
        start: &Entry,
        after: &FilePath,
        closed: &mut Vec<ClosedDirectory>,
    ) -> Result<Vec<OpenDirectory>, Rejected> {
        let mut stack = Vec::new();
        let mut at = start.clone();
        let mut path = String::new();
        for (depth, name) in (0..).zip(after.names()) {
            let Some(level) = self.open_directory(view, &at, path.clone(), depth, name) else {
                return Ok(stack);
            };
            let directory = level.directory;
            // `after` is sent by the client, so it may lead through directories that this search must not enter.
            let is_skipped = level.pattern.as_ref().is_some_and(|pattern| !pattern.matches(name));
            stack.push(level);
            if view.actor().is_some() && (is_skipped || path_permissions::is_reserved(directory, name)) {
                return Ok(stack);
            }
            let Some(id) = read::child_id(view, directory, name)? else { return Ok(stack) };
            at = read::entry(view, id).map_err(|_| Rejected::Damaged {})?;
            path = format!("{path}/{name}");
            if !is_skipped && self.enters_volume(&at, depth + 1) {
                closed.push(ClosedDirectory { items_before: 0, path, entry: at });
                return Ok(stack);
            }
        }
        let depth = u32::try_from(after.names().count()).unwrap_or(u32::MAX);
        stack.extend(self.open_directory(view, &at, path, depth, ""));
        Ok(stack)
    }
}

/// A directory whose names are being visited.
struct OpenDirectory {
    directory: EntryId,
    /// Path of the directory, relative to the start.
    path: String,
    depth: u32,
    pattern: Option<Pattern>,
    /// The range of keys that is not read yet.
    from: Vec<u8>,
    until: Vec<u8>,
    rows: std::vec::IntoIter<Row>,
    /// The unvisited entries of the matching names before `rows`.
    entries: std::vec::IntoIter<Entry>,
    /// Whether all names of the directory have been read.
    is_read: bool,
}

impl OpenDirectory {
    fn next_matching_entry(&mut self, view: &dyn View, batch: usize) -> Result<Option<Entry>, Rejected> {
        if self.entries.as_slice().is_empty() {
            let Some(first) = self.next_matching_row(view) else { return Ok(None) };
            let mut rows = vec![first];
            // Don't read further names for this: the page may end before them.
            while rows.len() < batch
                && let Some(row) = self.next_buffered_match(view)
            {
                rows.push(row);
            }
            self.entries = read::entries_of_name_rows(view, self.directory, &rows)?.into_iter();
        }
        Ok(self.entries.next())
    }

    fn next_buffered_match(&mut self, view: &dyn View) -> Option<Row> {
        self.rows.find(|row| {
            let name = crate::schema::format::parse_name_key(&row.0).unwrap_or_default();
            self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name))
                && !read::is_hidden_name(view, self.directory, row)
        })
    }

    fn next_matching_row(&mut self, view: &dyn View) -> Option<Row> {
        loop {
            if let Some(row) = self.next_buffered_match(view) {
                return Some(row);
            }
            if self.is_read {
                return None;
            }
            let rows = view.scan(Table::Name, &self.from, &self.until, BATCH);
            self.is_read = rows.len() < BATCH;
            if let Some((last, _)) = rows.last() {
                self.from.clone_from(last);
                self.from.push(0);
            }
            self.rows = rows.into_iter();
        }
    }
}
