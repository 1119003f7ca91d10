//! The lines of `ls` and `find`, with columns as `ls -l` has them.

use anyhow::Result;
use gfs_client::fs::{Attributes, Kind};
use gfs_proto::text::escape_controls;

use crate::output::print_line;
use crate::values::date::show_date;
use crate::values::mode::show_mode;
use crate::values::owners::NameCache;
use crate::values::units::show_bytes_short;

/// Columns before the date: kind and mode, links, owner, group, and size.
const COLUMNS: usize = 5;

/// Lines to print, with aligned columns.
pub(crate) struct EntryTable {
    /// For each line: the columns of the long format, if that is used, and the rest of the line.
    lines: Vec<(Option<[String; COLUMNS]>, String)>,
    /// The width of each column: the length of its longest text so far.
    widths: [usize; COLUMNS],
    names: NameCache,
    human_readable: bool,
}

impl EntryTable {
    pub(crate) fn new(human_readable: bool) -> Self {
        Self { lines: Vec::new(), widths: [0; COLUMNS], names: NameCache::default(), human_readable }
    }

    /// Adds the line of an entry. Without `long`, the line contains only the name.
    pub(crate) fn add_entry(&mut self, name: &str, entry: &Attributes, long: bool) {
        let name = escape_controls(name);
        if !long {
            self.lines.push((None, name));
            return;
        }
        let target = entry.is_symlink().then(|| format!(" -> {}", escape_controls(&entry.target)));
        let target = target.unwrap_or_default();
        let columns = [
            format!("{}{}", kind_letter(entry.kind), show_mode(entry.mode)),
            entry.links.to_string(),
            escape_controls(self.names.user_name(entry.owner)),
            escape_controls(self.names.group_name(entry.group)),
            self.size_column(entry),
        ];
        for (width, column) in self.widths.iter_mut().zip(&columns) {
            *width = column.chars().count().max(*width);
        }
        self.lines.push((Some(columns), format!("{} {name}{target}", show_date(entry.modified))));
    }

    fn size_column(&self, entry: &Attributes) -> String {
        match (entry.kind, entry.length, entry.device) {
            (_, _, Some((major, minor))) => format!("{major},{minor}"),
            (Kind::File | Kind::Symlink, Some(bytes), _) if self.human_readable => show_bytes_short(bytes),
            (Kind::File | Kind::Symlink, Some(bytes), _) => bytes.to_string(),
            (Kind::File, None, _) => "?".to_owned(),
            _ => "-".to_owned(),
        }
    }

    pub(crate) fn print(&mut self) -> Result<()> {
        let text = self.take_text();
        if text.is_empty() { Ok(()) } else { print_line(&text) }
    }

    fn take_text(&mut self) -> String {
        let [_, links_width, owner_width, group_width, size_width] = self.widths;
        let lines = self.lines.drain(..).map(|(columns, rest)| match columns {
            Some([mode, links, owner, group, size]) => format!(
                "{mode} {links:>links_width$} {owner:<owner_width$} {group:<group_width$} {size:>size_width$} {rest}"
            ),
            None => rest,
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

fn kind_letter(kind: Kind) -> char {
    match kind {
        Kind::File => '-',
        Kind::Directory => 'd',
        Kind::Symlink => 'l',
        Kind::Fifo => 'p',
        Kind::Socket => 's',
        Kind::CharacterDevice => 'c',
        Kind::BlockDevice => 'b',
        _ => '?',
    }
}

#[cfg(test)]
mod tests {
    use gfs_client::{Entry, EntryKind};
    use gfs_proto::id::EntryId;
    use gfs_proto::time::UnixMs;

    use super::*;

    #[test]
    fn columns_look_like_those_of_ls() {
        let (id, zero) = (EntryId::from_raw(7), UnixMs::from_raw(0));
        let entry = |kind, chunk_count| {
            let entry = Entry {
                id,
                kind,
                name: "a".into(),
                created: zero,
                modified: zero,
                replication: 3,
                chunk_count,
            };
            Attributes::from(entry)
        };
        let mut table = EntryTable::new(false);
        table.add_entry("unknown", &entry(EntryKind::File, 1), true);
        let mut file = entry(EntryKind::File, 1);
        (file.length, file.owner, file.mode) = (Some(12_345), Some(0), 0o4755);
        table.add_entry("file", &file, true);
        table.add_entry("directory/", &entry(EntryKind::Directory, 0), true);
        (file.kind, file.target, file.length) = (Kind::Symlink, "a\nb".to_owned(), Some(3));
        table.add_entry("link", &file, true);
        (file.kind, file.device) = (Kind::BlockDevice, Some((8, 17)));
        table.add_entry("disk", &file, true);
        let lines = [
            "-rw-r--r-- 1 -    -     ? 1970-01-01 00:00:00 unknown",
            "-rwsr-xr-x 1 root - 12345 1970-01-01 00:00:00 file",
            "drwxr-xr-x 2 -    -     - 1970-01-01 00:00:00 directory/",
            "lrwsr-xr-x 1 root -     3 1970-01-01 00:00:00 link -> a\\nb",
            "brwsr-xr-x 1 root -  8,17 1970-01-01 00:00:00 disk",
        ];
        assert_eq!(table.take_text(), lines.join("\n"));
        assert_eq!(table.take_text(), "");
    }
}
