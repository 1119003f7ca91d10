//! The frame around every screen: the document, the sidebar, and the places that the script fills.

use std::time::SystemTime;

use gfs_client::fs::AccessMode;
use gfs_proto::overview::{ClusterOverview, Color};
use maud::{DOCTYPE, Html, html};

use crate::look::icons::Icon;
use crate::look::parts;
use crate::look::values::{ms_of, name};
use crate::viewer::{Screen, Viewer};

type Group = (&'static str, &'static [(Screen, Icon)]);
const GROUPS: [Group; 3] = [
    (
        "Cluster",
        &[
            (Screen::Overview, Icon::OVERVIEW),
            (Screen::Servers, Icon::SERVER),
            (Screen::Disks, Icon::DISK),
            (Screen::Slow, Icon::CLOCK),
        ],
    ),
    (
        "Data",
        &[
            (Screen::Files, Icon::FOLDER),
            (Screen::Buckets, Icon::BUCKET),
            (Screen::Trash, Icon::TRASH),
            (Screen::Locks, Icon::LOCK),
        ],
    ),
    ("Access", &[(Screen::Links, Icon::LINK), (Screen::Keys, Icon::KEY), (Screen::Users, Icon::USER)]),
];

pub(crate) struct Frame<'a> {
    pub(crate) viewer: &'a Viewer,
    pub(crate) screen: Screen,
    /// `None` if the cluster has not answered in time.
    pub(crate) overview: Option<&'a ClusterOverview>,
}

impl Frame<'_> {
    pub(crate) fn around(&self, content: Html) -> Html {
        let body = html! {
            div #app {
                (self.sidebar())
                main #main tabindex="-1" { (content) }
            }
            div #stale role="alert" {}
            section #tray aria-label="Messages" aria-live="polite" {}
            dialog #dialog aria-labelledby="dialog-title" {}
        };
        let to_do = self.things_to_do().map(|(count, _)| format!("({count}) ")).unwrap_or_default();
        document(&format!("{to_do}{} \u{b7} gfs", self.screen.title()), body)
    }

    fn things_to_do(&self) -> Option<(usize, Color)> {
        let overview = self.overview?;
        let count = overview.findings.iter().filter(|finding| finding.color() >= Color::Yellow).count();
        (count > 0).then(|| (count, overview.color()))
    }

    fn sidebar(&self) -> Html {
        let cluster: String =
            self.overview.iter().flat_map(|overview| overview.cluster.chars().take(8)).collect();
        html! {
            header.sidebar {
                a.brand href="./" { img src="icon.svg" alt="" width="28" height="28"; strong { "gfs" } code title="The id of the cluster" { (cluster) } }
                nav aria-label="Screens" {
                    @for (title, screens) in GROUPS {
                        @if screens.iter().any(|(screen, _)| self.viewer.has(*screen)) { p { (title) } }
                        @for (screen, icon) in screens.iter().filter(|(screen, _)| self.viewer.has(*screen)) {
                            a href=(screen.path()) aria-current=[(*screen == self.screen).then_some("page")] {
                                (icon) span.label { (screen.title()) }
                                @if let (Screen::Overview, Some((count, color))) = (screen, self.things_to_do()) {
                                    span.count.(color.name()) title="Things to do" { (count) }
                                }
                            }
                        }
                    }
                }
                div.who { (self.who()) }
            }
        }
    }

    fn who(&self) -> Html {
        let (icon, title, text) = match self.viewer {
            Viewer::Visitor => {
                (Icon::OVERVIEW, html! { "Read-only" }, html! { code { "gfs ui" } " also manages" })
            }
            Viewer::Wall => (Icon::OVERVIEW, html! { "Wall screen" }, html! { "read-only" }),
            Viewer::RootKey(id) => (Icon::KEY, name(id), html! { "root key" }),
            Viewer::Client(identity) | Viewer::LoggedIn(identity) => match &identity.user {
                Some(user) => (
                    Icon::USER,
                    name(&user.name),
                    html! { (user.kind.name()) " \u{b7} " (state_of(identity.mode)) " cluster" },
                ),
                None => (Icon::USER, html! { "No login" }, html! { (state_of(identity.mode)) " cluster" }),
            },
        };
        let has_session = matches!(self.viewer, Viewer::LoggedIn(_) | Viewer::RootKey(_));
        html! {
            span.emblem { (icon) }
            div {
                strong { (title) } small { (text) }
                (parts::expiry_tag(self.viewer.user().and_then(|user| user.expires), ms_of(SystemTime::now())))
            }
            @if has_session {
                form #logout method="post" action="logout" { button.quiet type="submit" title="Log out" aria-label="Log out" { (Icon::EXIT) } }
            }
        }
    }
}

/// The manual's word for a mode.
fn state_of(mode: AccessMode) -> &'static str {
    if mode == AccessMode::Closed { "secured" } else { "unsecured" }
}

/// A page with one message, and without a sidebar.
pub(crate) fn bare(content: Html) -> Html {
    document(
        "gfs",
        html! { main.bare { h1.brand { img src="icon.svg" alt="" width="28" height="28"; strong { "gfs" } } div.card { (content) } } },
    )
}

fn document(title: &str, body: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) }
                link rel="icon" href="icon.svg";
                link rel="stylesheet" href="page.css";
                script type="module" src="page.js" {}
            }
            body { noscript { "Without JavaScript, this page does not refresh, and its buttons do nothing." } (body) }
        }
    }
}
