//! Icons: lines on a square of 24 units.

use gfs_proto::overview::Color;
use maud::{ToHtml, html};

/// The SVG path of an icon.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Icon(&'static str);

impl Icon {
    pub(crate) const OVERVIEW: Self = Self("M3 12h4l3-7 4 14 3-7h4");
    pub(crate) const SERVER: Self = Self("M4 4h16v6.5H4zM4 13.5h16V20H4zM8 7.25h.01M8 16.75h.01");
    pub(crate) const DISK: Self = Self("M3 13l3-8h12l3 8v6H3zM3 13h18M17 16h.01");
    pub(crate) const FOLDER: Self =
        Self("M3 7a2 2 0 0 1 2-2h4l2 3h8a2 2 0 0 1 2 2v7a2 2 0 0 1-2 2H5a2 2 0 0 1-2-2z");
    pub(crate) const FILE: Self = Self("M6 3h8l5 5v13H6zM13 3v6h6");
    pub(crate) const LINK: Self = Self("M5 19v-4a5 5 0 0 1 5-5h9M15 6l4 4-4 4");
    pub(crate) const BUCKET: Self = Self("M4 7c0-4 16-4 16 0s-16 4-16 0l2 11c0 4 12 4 12 0l2-11");
    pub(crate) const TRASH: Self = Self("M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13M10 11v5M14 11v5");
    pub(crate) const KEY: Self = Self("M11 13a4.5 4.5 0 1 0 .01.01L20 4M17 7l3 3M14 10l2 2");
    pub(crate) const USER: Self = Self("M8 8a4 4 0 1 0 8 0 4 4 0 0 0-8 0M4 21c1-8 15-8 16 0");
    pub(crate) const UPLOAD: Self = Self("M12 15V4M7 9l5-5 5 5M4 16v4h16v-4");
    pub(crate) const DOWNLOAD: Self = Self("M12 4v11M7 10l5 5 5-5M4 16v4h16v-4");
    pub(crate) const PLUS: Self = Self("M12 5v14M5 12h14");
    pub(crate) const RENAME: Self = Self("M4 20l1-5L16 4l4 4L9 19zM14 6l4 4");
    pub(crate) const SETTINGS: Self = Self("M4 7h10M18 7h2M4 17h2M10 17h10M14 4v6M10 14v6");
    pub(crate) const RESTORE: Self = Self("M9 5L4 10l5 5M4 10h11a5 5 0 0 1 0 10h-4");
    pub(crate) const COPY: Self = Self("M9 9h11v11H9zM5 15H4V4h11v1");
    pub(crate) const SEARCH: Self = Self("M4 11a7 7 0 1 0 14 0 7 7 0 0 0-14 0M16 16l4 4");
    pub(crate) const LOCK: Self = Self("M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3");
    pub(crate) const CHECK: Self = Self("M5 13l4.5 4.5L19 7");
    pub(crate) const WARNING: Self = Self("M12 5v9M12 19h.01");
    pub(crate) const CROSS: Self = Self("M6 6l12 12M18 6L6 18");
    pub(crate) const QUESTION: Self = Self("M8 9a4 4 0 1 1 6 3.4c-1.4.8-2 1.3-2 2.6M12 19.5h.01");
    pub(crate) const DOWN: Self = Self("M12 5v14M6 13l6 6 6-6");
    pub(crate) const MORE: Self = Self("M12 4.5v1M12 11.5v1M12 18.5v1");
    pub(crate) const CLOCK: Self = Self("M3 12a9 9 0 1 0 18 0 9 9 0 0 0-18 0M12 7v5l3 2");
    pub(crate) const EXIT: Self = Self("M10 4H5v16h5M10 12h10M16 8l4 4-4 4");
    pub(crate) const TAG: Self = Self("M4 4h8l9 9-8 8-9-9zM8.5 8.5h.01");
    pub(crate) const EYE: Self = Self(
        "M2.5 12c4.5-8.5 14.5-8.5 19 0-4.5 8.5-14.5 8.5-19 0zM9.5 12a2.5 2.5 0 1 0 5 0 2.5 2.5 0 0 0-5 0",
    );
    pub(crate) const SHIELD: Self = Self("M12 3l8 3v6c0 4.5-3.5 7.5-8 9-4.5-1.5-8-4.5-8-9V6z");
    pub(crate) const PAUSE: Self = Self("M9 6v12M15 6v12");

    pub(crate) fn of(color: Color) -> Self {
        match color {
            Color::Green => Self::CHECK,
            Color::Grey => Self::QUESTION,
            Color::Yellow => Self::WARNING,
            Color::Red => Self::CROSS,
        }
    }
}

impl ToHtml for Icon {
    fn append_html_to(&self, output: &mut maud::Output) {
        output.push(html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(self.0) {} } });
    }
}
