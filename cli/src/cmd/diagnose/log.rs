//! `gfs log`

use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use gfs_client::fs::{ProcessReport, ServerProcess};
use gfs_proto::process::LogFilter;
use gfs_proto::text::{escape_controls, show_rough_duration};

use super::{SERVERS_AT_A_TIME, describe_silence};
use crate::args::Log;
use crate::connection::session::Session;
use crate::exit::{self, PartialFailure, error_with_advice};
use crate::output::json::{json_structs, unless_empty};

json_structs! {
    struct FilterJson<'a> from (process: &'a ServerProcess, answer: Result<&'a ProcessReport, &'a String>) {
        server: &'a str = &process.id,
        address: &'a str = &process.address,
        filter: Option<&'a String> = answer.ok().map(|report| &report.usual_filter),
        added: Option<&'a str> = answer.ok().and_then(|report| unless_empty(&report.added_filter)),
        added_for_ms: Option<u64> =
            answer.ok().filter(|report| !report.added_filter.is_empty()).map(|report| report.added_for_ms),
        error: Option<&'a String> = answer.err(),
        #[serde(skip_serializing_if = "Option::is_none")]
        volume: Option<&'a str> = process.volume(),
    }
}

pub(crate) async fn run(session: &Session, args: &Log) -> Result<()> {
    let admin = &session.fs.admin();
    let chosen = choose_servers(admin.processes().await?, &args.servers)?;
    let change = args.filter.as_ref().map(LogFilter::as_str).or(args.reset.then_some(""));
    let ask = |process| async move {
        match change {
            Some(filter) => (process, admin.change_log_filter(process, filter, args.duration).await),
            None => (process, admin.log_filter(process).await),
        }
    };
    let mut answers = futures::stream::iter(&chosen).map(ask).buffered(SERVERS_AT_A_TIME);
    let mut failed = 0;
    while let Some((process, answer)) = answers.next().await {
        let answer = answer.map_err(|error| describe_silence(&error));
        failed += u64::from(answer.is_err());
        let json = FilterJson::new(process, answer.as_ref());
        let volume = process.volume().map(|path| format!(" (volume {path})")).unwrap_or_default();
        let state = answer.as_ref().map_or_else(|why| format!("no answer: {why}"), describe_filter);
        session.print(&json, || {
            escape_controls(&format!("{:6} {:22} {state}{volume}", process.name(), process.address))
        })?;
    }
    if failed > 0 {
        return Err(PartialFailure {
            failed,
            all: chosen.len() as u64,
            given_up: false,
            code: exit::UNAVAILABLE,
        }
        .into());
    }
    Ok(())
}

fn describe_filter(report: &ProcessReport) -> String {
    if report.added_filter.is_empty() {
        return report.usual_filter.clone();
    }
    let left = show_rough_duration(Duration::from_millis(report.added_for_ms.saturating_add(999)));
    format!("{}, and for {left}: {}", report.usual_filter, report.added_filter)
}

fn choose_servers(all: Vec<ServerProcess>, wanted: &str) -> Result<Vec<ServerProcess>> {
    let words: Vec<String> = wanted.split(',').map(|word| word.trim().to_ascii_lowercase()).collect();
    let is_named = |process: &ServerProcess, word: &String| {
        let kind = if process.is_master() { "masters" } else { "chunkservers" };
        ["all", kind, &process.id, &process.name(), &process.address]
            .iter()
            .any(|name| name.eq_ignore_ascii_case(word))
    };
    if let Some(unknown) = words.iter().find(|word| !all.iter().any(|process| is_named(process, word))) {
        let step = match LogFilter::parse(unknown) {
            Ok(_) => format!("name the servers first: `gfs log all {unknown}`"),
            Err(_) => "`gfs log` lists the servers".to_owned(),
        };
        return Err(error_with_advice(exit::NOT_FOUND, format!("there is no server {unknown:?}"), step));
    }
    Ok(all.into_iter().filter(|process| words.iter().any(|word| is_named(process, word))).collect())
}
