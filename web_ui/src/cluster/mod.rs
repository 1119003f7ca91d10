//! The screens about the cluster itself. They have no names of users, and no paths but those of volumes and disks,
//! so masters show them too.
//!
//! May use: `address`, `look`, `viewer`.

mod background;
mod coding;
mod disks;
mod health_checks;
mod overview;
mod racks;
mod servers;
mod tiles;
mod volumes;

use std::time::Duration;

use gfs_proto::front_page::Viewed;
use gfs_proto::overview::Color;
use maud::{Html, html};
use tokio::time::timeout;

use crate::address::Fields;
use crate::look::layout::Frame;
use crate::look::parts;
use crate::viewer::{Screen, Viewer};

/// How long the overview waits for its charts and history, and the list of disks for its rows.
const EXTRAS_TIMEOUT: Duration = Duration::from_secs(3);
/// How far the list of changes looks back.
const CHANGES_AGE: Duration = Duration::from_secs(86_400);

/// The overview, the servers or the disks, as a whole document.
pub(crate) async fn show(cluster: &dyn Viewed, viewer: &Viewer, screen: Screen, query: &Fields) -> Html {
    let is_day = query.text("span") == "day";
    let extras = async {
        if screen != Screen::Overview {
            return (None, None);
        }
        let (curve, changes) = tokio::join!(
            timeout(EXTRAS_TIMEOUT, cluster.traffic(is_day)),
            timeout(EXTRAS_TIMEOUT, cluster.finding_changes(CHANGES_AGE))
        );
        (curve.ok().and_then(Result::ok), changes.ok().and_then(Result::ok))
    };
    let disks = async {
        match screen == Screen::Disks {
            true => timeout(EXTRAS_TIMEOUT, cluster.disks()).await.ok(),
            false => None,
        }
    };
    let (overview, (curve, changes), disks) = tokio::join!(cluster.overview(), extras, disks);
    let content = match &overview {
        Ok(overview) if screen == Screen::Servers => servers::show(overview, viewer, query),
        Ok(overview) if screen == Screen::Disks => disks::show(disks, overview, viewer, query),
        Ok(overview) => overview::show(overview, viewer, &overview::History { is_day, curve, changes }),
        Err(error) => html! {
            (overview::hero(Color::Grey, "The state of the cluster is unknown.", "The web UI asks again every five seconds."))
            (parts::note(Color::Grey, &error.to_string()))
        },
    };
    Frame { viewer, screen, overview: overview.as_ref().ok() }
        .around(html! { @if let Ok(overview) = &overview { (volumes::own_note(overview)) } (content) })
}
