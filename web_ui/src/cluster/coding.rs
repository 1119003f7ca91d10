//! The part of the overview about erasure coding: what is coded, what that saves, and why chunks wait.

use gfs_proto::overview::Color;
use gfs_proto::pb::CodingOverview;
use gfs_proto::text::{count_of, show_bytes, show_count};
use maud::{Html, html};

use crate::look::parts::{self, fact};
use crate::look::values::sentence;

pub(super) fn show(coding: &CodingOverview) -> Html {
    html! {
        section #coding {
            header.section { h2 { "Erasure coding" } }
            div.card {
                @if coding.counted {
                    dl.padded.facts {
                        (fact("Coded", format!("{} in {}", show_bytes(coding.bytes), count_of(coding.chunks, "chunk"))))
                        (fact("Space of the shards", show_bytes(coding.stored_bytes)))
                        (fact("Saved", show_bytes(coding.saved_bytes())))
                    }
                } @else { p.padded.muted { "The leader is still counting." } }
                @if !coding.waiting.is_empty() {
                    table {
                        thead { tr { th.grow { "Why chunks are not converted" } th.number { "Chunks" } } }
                        tbody { @for wait in &coding.waiting { tr {
                            td.grow { div.lead { @if wait.blocked { (parts::sign(Color::Yellow)) } div { (sentence(&wait.text)) } } }
                            td.number { (show_count(wait.chunks)) }
                        } } }
                    }
                }
            }
        }
    }
}
