//! Fuzz targets of this crate: flags, the files of commands, and replies of masters.
//! `fuzz/src/lib.rs` explains how they run.

use std::cell::RefCell;
use std::ffi::OsString;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};
use gfs_client::{CheckChunksReply, ClusterStatusReply};
use gfs_fuzz::{Dice, Target};
use gfs_proto::text::show_bytes;
use prost::Message;

use crate::args::{Cli, normalize_arguments};
use crate::cmd::cluster::{self, df, fsck};
use crate::cmd::serve::dev;
use crate::config;
use crate::config::single::drives::{DRIVES_MAX, expand_ranges};
use crate::copy::filter::{Effect, Filter};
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
    Target::new("flags", flags),
    Target::new("filters", filters),
    Target::new("drives", crate::cmd::serve::single::fuzz::drives),
    Target::new("standby", crate::cmd::standby::fuzz::standby),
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

/// Any text is accepted or refused as the value of each flag and operand, and as the words of a command line.
fn flags(data: &[u8]) {
    thread_local! {
        static PARSERS: RefCell<Vec<Command>> = RefCell::new(value_parsers(&Cli::command()));
    }
    let text = String::from_utf8_lossy(data);
    PARSERS.with_borrow_mut(|parsers| {
        parsers.iter_mut().for_each(|parser| drop(parser.try_get_matches_from_mut(["gfs", "--", &text])));
    });
    if let Ok(paths) = expand_ranges(Path::new(&*text)) {
        assert!((1..=DRIVES_MAX).contains(&paths.len()));
    }
    let words = || text.split(' ').map(OsString::from);
    assert!(normalize_arguments(words()).len() <= words().count());
}

/// For each flag and operand of this command and those below it: a command that parses only such a value.
fn value_parsers(command: &Command) -> Vec<Command> {
    // Names of users and groups would be looked up, perhaps in a directory service.
    let is_account =
        |arg: &Arg| arg.get_value_names().into_iter().flatten().any(|name| name.contains("GROUP"));
    let with_value =
        command.get_arguments().filter(|arg| arg.get_action().takes_values() && !is_account(arg));
    let parser =
        |arg: &Arg| Command::new("gfs").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
    with_value.map(parser).chain(command.get_subcommands().flat_map(value_parsers)).collect()
}

/// The first line is a path, and the others are patterns. A pattern matches the same paths for `--include` as for `--exclude`.
fn filters(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (path, list) = text.split_once('\n').unwrap_or_default();
    let excludes =
        |filter: &Filter| [false, true].map(|is_directory| filter.excludes(Path::new(path), is_directory));
    let mut listed = Filter::default();
    if listed.add_list(list).is_ok() {
        excludes(&listed);
    }
    for pattern in list.lines() {
        let (mut excluding, mut including) = (Filter::default(), Filter::default());
        if excluding.add(Effect::Exclude, pattern).is_ok() {
            let [as_file, as_directory] = excludes(&excluding);
            assert!(as_directory || !as_file, "{pattern:?} matches only a file");
            including
                .add(Effect::Include, pattern)
                .and_then(|()| including.add(Effect::Exclude, pattern))
                .unwrap();
            assert_eq!(excludes(&including), [false; 2], "{pattern:?}");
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
