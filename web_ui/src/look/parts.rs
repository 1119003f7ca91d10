//! Small parts of screens: marks of state, commands, buttons, bars and the turning of pages.

use std::time::SystemTime;

use gfs_proto::access::expiry::{WARNING_PERIOD, to_system_time};
use gfs_proto::overview::Color;
use gfs_proto::text::escape_controls;
use maud::{Html, ToHtml, html};

use crate::address::{Fields, Link};
use crate::look::icons::Icon;
use crate::look::values::{moment, ms_of, percent, sentence};
use crate::viewer::Viewer;

/// Rows of a table on one page.
pub(crate) const ROWS_MAX: usize = 50;

/// A round sign in a color of state.
pub(crate) fn sign(color: Color) -> Html {
    html! { span.sign.(color.name()) role="img" aria-label=(color.word()) { (Icon::of(color)) } }
}

/// A state: its color, repeated by a sign and words.
pub(crate) fn state(color: Color, words: &str) -> Html {
    html! { span.state.(color.name()) { (Icon::of(color)) (words) } }
}

/// The date of a token or key, if it has one.
pub(crate) fn expiry_tag(expires: Option<SystemTime>, now_ms: u64) -> Html {
    let now = to_system_time(now_ms);
    html! {
        @if let Some(date) = expires {
            span.tag.beside.yellow[date <= now + WARNING_PERIOD] {
                @if date <= now { "expired " } @else { "expires " }
                (moment(ms_of(date), now_ms))
            }
        }
    }
}

/// A command or a secret, with a button that copies it.
pub(crate) fn command(text: &str) -> Html {
    html! {
        div.command {
            code { (text.lines().map(escape_controls).collect::<Vec<_>>().join("\n")) }
            button.quiet type="button" data-copy aria-label="Copy" title="Copy" { (Icon::COPY) }
        }
    }
}

/// A button that opens the dialog of an action.
pub(crate) fn button(icon: Icon, label: &str, dialog: &Link) -> Html {
    html! { button type="button" data-ask=(dialog) { (icon) (label) } }
}

/// The button of the main action of a screen.
pub(crate) fn main_button(icon: Icon, label: &str, dialog: &Link) -> Html {
    html! { button.primary type="button" data-ask=(dialog) { (icon) (label) } }
}

/// A button in a row of a table. `subject` tells it from those of the other rows.
pub(crate) fn row_button(icon: Icon, label: &str, subject: &str, dialog: &Link) -> Html {
    html! { button.quiet type="button" data-ask=(dialog) title=(label) aria-label={ (label) " " (escape_controls(subject)) } { (icon) } }
}

pub(crate) fn heading(title: impl ToHtml, text: impl ToHtml, buttons: impl ToHtml) -> Html {
    html! { header.heading { div { h1 { (title) } p.muted { (text) } } div.buttons { (buttons) } } }
}

/// What an empty screen says: what is so, and what to do first.
pub(crate) fn empty(icon: Icon, title: &str, text: &str, step: impl ToHtml) -> Html {
    html! { div.empty { span.emblem { (icon) } h2 { (title) } p.muted { (sentence(text)) } (step) } }
}

pub(crate) fn note(color: Color, text: &str) -> Html {
    html! { p.note.(color.name()) { (sign(color)) span { (sentence(text)) } } }
}

/// A bar of parts, each with its class and size. What is left of `all` stays empty.
pub(crate) fn bar(parts: &[(&str, u64)], all: u64) -> Html {
    let starts =
        parts.iter().scan(0_u64, |end, (_, size)| Some(std::mem::replace(end, end.saturating_add(*size))));
    html! {
        svg.bar aria-hidden="true" {
            @for ((class, size), start) in parts.iter().zip(starts) {
                rect.(class) x=(format!("{:.2}%", percent(start, all))) width=(format!("{:.2}%", percent(*size, all))) height="100%" {}
            }
        }
    }
}

/// A bar that turns yellow when it is nearly full.
pub(crate) fn gauge(used: u64, all: u64) -> Html {
    bar(&[(if percent(used, all) >= 90.0 { "yellow" } else { "first" }, used)], all)
}

/// A field that narrows a table. `kept` are the other fields of the screen's address.
pub(crate) fn search(screen: &str, label: &str, query: &Fields, kept: &[&str]) -> Html {
    html! {
        form.search action=(screen) role="search" {
            @for name in kept.iter().filter(|name| query.has(name)) { input type="hidden" name=(name) value=(query.text(name)); }
            (Icon::SEARCH)
            input type="search" name="find" value=(query.text("find")) placeholder=(label) aria-label=(label) autocomplete="off" spellcheck="false";
        }
    }
}

/// The links below a table that has more than one page.
pub(crate) fn pager(text: &str, back: Option<(&str, Link)>, next: Option<Link>) -> Html {
    html! {
        @if back.is_some() || next.is_some() {
            nav.pager aria-label="Pages" {
                span.muted { (text) }
                @if let Some((label, link)) = back { a.button href=(link) { (label) } }
                @if let Some(link) = next { a.button href=(link) rel="next" { "Next" } }
            }
        }
    }
}

/// The rows that a page of a table skips, if its pages are counted.
pub(crate) fn skipped_rows(query: &Fields) -> usize {
    query.parsed::<u32>("skip").map_or(0, |rows| rows as usize)
}

/// The pager of such a table. `left` is the number of rows from this page on, or any number above [`ROWS_MAX`].
pub(crate) fn counted_pager(screen: &Link, skipped: usize, left: usize) -> Html {
    let from = |row: usize| screen.clone().with("skip", row);
    let back = (skipped > 0).then(|| ("Previous", from(skipped.saturating_sub(ROWS_MAX))));
    let text = if left == 0 {
        String::new()
    } else {
        format!("Rows {} to {}", skipped + 1, skipped + left.min(ROWS_MAX))
    };
    pager(&text, back, (left > ROWS_MAX).then(|| from(skipped + ROWS_MAX)))
}

/// The top of a side panel.
pub(crate) fn panel_heading(icon: Icon, title: impl ToHtml, close: &Link) -> Html {
    html! { header { span.emblem { (icon) } h2 { (title) } a.button.quiet href=(close) data-stay aria-label="Close the details" { (Icon::CROSS) } } }
}

/// The buttons of a side panel that show and change who may use its entry.
pub(crate) fn access_buttons(viewer: &Viewer, about: impl Fn(Link) -> Link) -> Html {
    html! {
        @if !viewer.is_root_key() { (button(Icon::SHIELD, "Permissions", &about(Link::ask("permissions")))) }
        @if viewer.knows_users() { (button(Icon::EYE, "Who can read this?", &about(Link::ask("readers")))) }
    }
}

/// A line of a list of facts.
pub(crate) fn fact(label: &str, value: impl ToHtml) -> Html {
    html! { div { dt { (label) } dd { (value) } } }
}
