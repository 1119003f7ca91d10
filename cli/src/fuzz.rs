//! Fuzz targets of this crate: flags, settings files, access files, encrypted backups, and replies of masters.
//! `fuzz/src/lib.rs` explains how they run.

use gfs_client::{CheckChunksReply, ClusterStatusReply};
use gfs_fuzz::{Dice, Target};
use gfs_proto::text::show_bytes;
use prost::Message;

use crate::cmd::cluster::{self, df, fsck};
use crate::cmd::serve::dev;
use crate::config;
use crate::values::address;
use crate::values::date::{parse_date, show_date_from_ms};
use crate::values::mode::ModeChange;
use crate::values::units::{parse_bytes, parse_duration, show_bytes_short};

const TARGETS: &[Target] = &[
    // A settings file is checked against the definitions of all commands, which take more than a mebibyte.
    Target::new("settings", settings).holding(2 << 20),
    Target::new("clusters", clusters),
    Target::new("age", crate::cmd::backup::encryption::fuzz::backups),
    Target::new("access_files", crate::cmd::access::access_file::fuzz::access_files),
];

/// Maximum number of servers whose JSON is compared with the master's reply.
const SERVERS_MAX: usize = 10;

/// Any file in a `gfs dev` directory and any reply of a master is shown or refused, without a panic.
fn clusters(data: &[u8]) {
    let mut dice = Dice::new(data);
    let (from, kind) = (dice.small_number(), dice.below(3));
    let status = ClusterStatusReply::decode(dice.bytes(if kind == 0 { 200 } else { 0 })).unwrap_or_default();
    match kind {
        0 => dev::fuzz_directory(dice.rest(), &status),
        1 => {
            let Ok(status) = ClusterStatusReply::decode(dice.rest()) else { return };
            let details = gfs_client::ClusterDetails::from(status.clone());
            let (text, json) =
                (cluster::status::as_text(&details), cluster::status::ClusterJson::new(&details));
            assert!(
                text.contains("chunkservers: ") && df::describe_totals(&status.servers).contains(" alive; ")
            );
            // The number is null until the leader has counted the chunks.
            assert_eq!(json.core.chunks_below_goal.is_none(), !status.counted);
            for (server, shown) in status.servers.iter().zip(&json.core.chunkservers).take(SERVERS_MAX) {
                assert_eq!(shown.server.id, server.id);
            }
        }
        _ => fsck::fuzz::fuzz_page(from, &CheckChunksReply::decode(dice.rest()).unwrap_or_default()),
    }
}

/// Any size, time or settings file is parsed or refused, without a panic.
fn settings(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(bytes) = parse_bytes(&text) {
        assert_eq!(parse_bytes(&bytes.to_string()), Ok(bytes));
        assert!(!show_bytes(bytes).is_empty() && show_bytes_short(bytes).len() <= 5);
    }
    if let Ok(time) = parse_duration(&text) {
        assert_eq!(parse_duration(&format!("{}ms", time.as_millis())), Ok(time));
    }
    let _refused = parse_date(&text);
    if let Ok(change) = ModeChange::parse(&text) {
        assert!(change.apply(0o644, false, 0o022) <= 0o7777);
    }
    let mut dice = Dice::new(data);
    assert!(show_date_from_ms(dice.number()).len() >= 19);
    let _refused = config::parse_any(&text);
    let addresses: Vec<String> = text.split(',').map(str::to_owned).collect();
    if let Ok(addresses) = address::parse_list("--masters", &addresses) {
        for address in &addresses {
            let port =
                address.rsplit_once(':').map(|(host, port)| (host.is_empty(), port.parse::<u16>().is_ok()));
            assert_eq!(port, Some((false, true)), "{address}");
        }
    }
}

#[test]
fn fuzz_targets_pass_on_corpus_and_random_input() {
    TARGETS.iter().for_each(gfs_fuzz::check);
}

/// Runs without coverage: the targets of this crate exist only in its tests, so they can't be linked to libFuzzer.
#[test]
#[ignore = "runs for a while; make fuzz runs it"]
fn fuzz_targets_pass_a_long_run() {
    gfs_fuzz::drive(TARGETS);
}
