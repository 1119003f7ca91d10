//! Drains chunkservers, and puts them into maintenance.

use std::time::Duration;

use gfs_proto::id::ServerId;
use gfs_proto::overview::Color;
use gfs_proto::text::count_of;
use maud::{Html, html};

use super::plan::{Plan, input};
use crate::address::Fields;
use crate::context::Context;
use crate::look::parts;
use crate::shell::{CommandLine, Failure};

/// The dialog opens without the answer of `gfs ok-to-stop` if the leader takes longer.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

fn server_of(fields: &Fields) -> Result<ServerId, Failure> {
    fields.required("server").map(ServerId::from_raw)
}

/// What `gfs ok-to-stop` says. That is dear, so it is asked only when the dialog opens.
async fn stop_check(context: &Context<'_>, fields: &Fields, server: ServerId) -> Html {
    if fields.has("asked") || !context.viewer.is_admin() {
        return html! {};
    }
    let (admin, servers) = (context.fs.admin(), [server]);
    let (color, answer) = match tokio::time::timeout(CHECK_TIMEOUT, admin.check_stop(&servers, None)).await {
        Ok(Ok(check)) if check.is_ok() => (Color::Green, "says yes: no file needs this server.".to_owned()),
        Ok(Ok(check)) if check.unreadable > 0 => {
            let unreadable = count_of(check.unreadable, "chunk");
            (Color::Red, format!("says no: without this server, {unreadable} could not be read."))
        }
        Ok(Ok(check)) => {
            let below = count_of(check.below, "chunk");
            (
                Color::Yellow,
                format!(
                    "finds that all files stay readable without this server. Meanwhile {below} would have too few replicas."
                ),
            )
        }
        Ok(Err(error)) => (Color::Grey, format!("fails: {error}")),
        Err(_) => (Color::Grey, "takes too long to wait for it here.".to_owned()),
    };
    parts::note(color, &format!("`gfs ok-to-stop {server}` {answer}"))
}

pub(super) async fn drain(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let server = server_of(fields)?;
    let body = html! {
        p { "The other chunkservers take over the replicas of " strong { (server.to_string()) } ", and it gets no new ones. You can cancel that at any time." }
        (stop_check(context, fields, server).await)
    };
    let command = CommandLine::new("server drain").operand(server.to_string()).flag_if(true, "--no-wait");
    let plan = Plan::new("Drain this server?", "Drain", command, format!("{server} is being drained."));
    Ok(Plan { body, ..plan }.keeping(fields, &["server"]))
}

pub(super) fn cancel_drain(fields: &Fields) -> Result<Plan, Failure> {
    let server = server_of(fields)?;
    let body = html! { p { strong { (server.to_string()) } " gets new replicas again." } };
    let command = CommandLine::new("server drain").operand(server.to_string()).flag_if(true, "--cancel");
    let done = format!("The drain of {server} is cancelled.");
    Ok(Plan { body, ..Plan::new("Cancel the drain?", "Cancel drain", command, done) }
        .keeping(fields, &["server"]))
}

pub(super) async fn maintenance(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    let (server, time) = (server_of(fields)?, fields.find("time").unwrap_or("30min").trim());
    let body = html! {
        p { "Meanwhile " strong { (server.to_string()) } " may be down without its replicas being replaced." }
        (stop_check(context, fields, server).await)
        (input("For how long", "time", time, "Such as 30min or 2h; at most 30d."))
    };
    let lack = time.is_empty().then(|| "Type a time.".to_owned());
    let command = CommandLine::new("server maintenance").operand(server.to_string()).operand(time);
    let done = format!("{server} is in maintenance for {time}.");
    let plan = Plan::new("Begin maintenance", "Begin", command, done);
    Ok(Plan { body, lack, ..plan }.keeping(fields, &["server"]))
}

pub(super) fn end_maintenance(fields: &Fields) -> Result<Plan, Failure> {
    let server = server_of(fields)?;
    let body = html! { p { "If " strong { (server.to_string()) } " is down, its replicas are replaced from now on." } };
    let command = CommandLine::new("server maintenance").operand(server.to_string()).flag_if(true, "--end");
    let done = format!("The maintenance of {server} has ended.");
    Ok(Plan { body, ..Plan::new("End the maintenance?", "End", command, done) }.keeping(fields, &["server"]))
}
