//! The order of a directory's rows. The masters list by name, so the web UI sorts for every other order.

use gfs_client::fs::Attributes;
use maud::{Html, html};

use crate::address::{Fields, Link};
use crate::look::icons::Icon;

/// Each refresh reads all entries that it sorts.
pub(super) const SORTED_MAX: usize = 10_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Column {
    Name,
    Size,
    Modified,
}

impl Column {
    fn title(self) -> &'static str {
        match self {
            Self::Name => "Name",
            Self::Size => "Size",
            Self::Modified => "Modified",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Order {
    column: Column,
    is_descending: bool,
}

impl Order {
    pub(super) const BY_NAME: Self = Self { column: Column::Name, is_descending: false };

    /// Reads a field such as `sort=Size`, or `sort=-Size` for the largest first.
    pub(super) fn of(query: &Fields) -> Self {
        let text = query.text("sort");
        let column =
            [Column::Size, Column::Modified].into_iter().find(|column| text.ends_with(column.title()));
        Self { column: column.unwrap_or(Column::Name), is_descending: text.starts_with('-') }
    }

    /// By size, directories come last: their totals would take a call each.
    pub(super) fn sort(self, entries: &mut [Attributes]) {
        let is_last = |entry: &Attributes| self.column == Column::Size && !entry.is_file();
        entries.sort_by(|left, right| {
            let rising = match self.column {
                Column::Name => left.name.cmp(&right.name),
                Column::Size => left.length.cmp(&right.length),
                Column::Modified => left.modified.cmp(&right.modified),
            };
            is_last(left).cmp(&is_last(right)).then(if self.is_descending {
                rising.reverse()
            } else {
                rising
            })
        });
    }

    /// The head of a column. A click sorts by it, and a second one reverses the order.
    pub(super) fn heading(self, column: Column, class: &str, screen: &Link) -> Html {
        let is_chosen = column == self.column;
        let will_descend = if is_chosen { !self.is_descending } else { column != Column::Name };
        let link =
            screen.clone().with("sort", format!("{}{}", if will_descend { "-" } else { "" }, column.title()));
        let direction = if self.is_descending { "descending" } else { "ascending" };
        html! {
            th class=(class) aria-sort=[is_chosen.then_some(direction)] {
                a href=(link) data-stay { (column.title()) @if is_chosen { (Icon::DOWN) } }
            }
        }
    }
}
