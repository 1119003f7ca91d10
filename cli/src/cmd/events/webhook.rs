//! `gfs webhook add`, `gfs webhook list`, `gfs webhook skip` and `gfs webhook remove`

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{Cause, WebhookQueues};
use gfs_gateway::settings::SettingsError;
use gfs_gateway::webhooks::{self, Webhook, arn_of};
use gfs_proto::path::FilePath;
use gfs_proto::pb::EventQueue;
use gfs_proto::text::{escape_controls, show_rough_duration};

use crate::args::{self, Plain, TopSettings, WebhookAdd, WebhookRemove, WebhookSkip};
use crate::connection::session::{Session, run_connected};
use crate::exit::{EXISTS, NOT_FOUND, USAGE, error_with_advice, failed_with, usage_error};
use crate::files::remote_path::normalize_path;
use crate::output::json::{json_structs, unless_empty};
use crate::output::results::FileResult;
use crate::process::secret_input::first_line;

pub(crate) async fn run(top: &TopSettings, args: args::Webhook) -> Result<()> {
    match args {
        args::Webhook::Add(args) => run_connected(top, &args.settings, add, &args).await,
        args::Webhook::List(args) => run_connected(top, &args.settings, list, &args).await,
        args::Webhook::Skip(args) => run_connected(top, &args.settings, skip, &args).await,
        args::Webhook::Remove(args) => run_connected(top, &args.settings, remove, &args).await,
    }
}

fn read_text(flag: &str, file: &Path) -> Result<String> {
    let text = std::fs::read_to_string(file).with_context(|| format!("{flag} {}", file.display()))?;
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Err(usage_error(format!("{flag} {}: the file is empty", file.display())));
    }
    Ok(text.to_owned())
}

async fn add(session: &Session, args: &WebhookAdd) -> Result<()> {
    let (name, path) = (&args.name, normalize_path(&args.for_path));
    let path = FilePath::parse(&path).map_err(|reason| Cause::bad_path(&path, reason))?;
    let url = if args.url == "-" { first_line(std::io::stdin().lock())? } else { args.url.clone() };
    let mut webhook = Webhook::new(name, &url, &path);
    let token = args.auth_file.as_deref().map(|file| read_text("--auth-file", file)).transpose()?;
    webhook.token = token.and_then(|text| Some(text.lines().next()?.trim().to_owned()));
    webhook.authorities = args.ca.as_deref().map(|file| read_text("--ca", file)).transpose()?;
    match webhooks::add(&session.fs, &webhook, args.replace).await {
        Err(error) if failed_with!(error, AlreadyExists) => {
            let step = "add --replace to change its URL";
            return Err(error_with_advice(EXISTS, format!("the webhook {name} exists already"), step));
        }
        added => added?,
    }
    session.print(&WebhookJson::new(&webhook, &[]), || {
        format!(
            "Buckets at or below {} can now send their events there, for example with:\n  \
             mc event add ALIAS/BUCKET {} --event put,delete",
            escape_controls(path.as_str()),
            arn_of(name)
        )
    })
}

async fn list(session: &Session, _: &Plain) -> Result<()> {
    let webhooks = webhooks::list(&session.fs).await?;
    let mut queues = WebhookQueues(session.fs.clone()).all().await?;
    queues.sort_by(|one, other| one.path.cmp(&other.path));
    for webhook in &webhooks {
        let own: Vec<&EventQueue> = queues.iter().filter(|queue| queue.webhook == webhook.name).collect();
        session.print(&WebhookJson::new(webhook, &own), || {
            let heading =
                format!("{}  {}  for {}", arn_of(&webhook.name), webhook.origin(), webhook.for_path);
            let mut lines = vec![heading];
            lines.extend(own.iter().flat_map(|queue| describe_queue(queue)));
            lines.extend(own.is_empty().then(|| "  no bucket uses it".to_owned()));
            lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
        })?;
    }
    Ok(())
}

fn describe_queue(queue: &EventQueue) -> Vec<String> {
    let behind = show_rough_duration(Duration::from_millis(queue.behind_ms));
    let state = match (queue.waiting, queue.sender) {
        (0, _) => "all sent".to_owned(),
        (waiting, 0) => format!("{waiting} waiting, the oldest for {behind}; no gateway is sending"),
        (waiting, _) => format!("{waiting} waiting, the oldest for {behind}"),
    };
    let mut lines = vec![format!("  {}  {state}", queue.path)];
    if !queue.error.is_empty() {
        lines.push(format!("    last error: {}", queue.error));
    }
    if queue.lost > 0 {
        let when = if queue.lost_since_ms.is_some() { "will be" } else { "were" };
        lines.push(format!(
            "    {} lost for lack of room; the changed objects {when} sent, but no removals",
            queue.lost
        ));
    }
    if queue.has_volume_below {
        lines.push("    a volume lies inside this bucket, and its changes are not sent".to_owned());
    }
    lines
}

async fn skip(session: &Session, args: &WebhookSkip) -> Result<()> {
    let (name, path) = (&args.name, normalize_path(&args.bucket));
    let queues = WebhookQueues(session.fs.clone()).all().await?;
    let failing =
        queues.iter().find(|queue| queue.webhook == *name && queue.path == path && !queue.error.is_empty());
    let Some(queue) = failing else {
        let what = format!("the webhook {name:?} has no failed delivery for the bucket {path:?}");
        return Err(error_with_advice(
            NOT_FOUND,
            what,
            "`gfs webhook list` shows the buckets and their errors",
        ));
    };
    webhooks::skip_failing_event(&session.fs, queue).await?;
    session.print(&FileResult::EventSkipped { webhook: name, bucket: &path, skip_requested: true }, || {
        "The gateway drops the failing event in a few seconds, and logs its key.".to_owned()
    })
}

async fn remove(session: &Session, args: &WebhookRemove) -> Result<()> {
    let name = &args.name;
    let mut queues = WebhookQueues(session.fs.clone()).all().await?;
    queues.retain(|queue| queue.webhook == *name);
    if let Some(first) = queues.first().filter(|_| !args.force) {
        let others = if queues.len() > 1 { format!(" and {} more", queues.len() - 1) } else { String::new() };
        let what =
            format!("the webhook {name} is used by the bucket {}{others}", escape_controls(&first.path));
        return Err(error_with_advice(
            USAGE,
            what,
            "add --force to remove the webhook together with the buckets' notification rules for it and its undelivered events",
        ));
    }
    match webhooks::remove(&session.fs, name).await {
        Err(SettingsError::Cluster(error)) if failed_with!(error, NotFound) && queues.is_empty() => {
            let what = format!("there is no webhook {name}");
            return Err(error_with_advice(NOT_FOUND, what, "`gfs webhook list` shows all webhooks"));
        }
        Err(SettingsError::Cluster(error)) => return Err(error.into()),
        removed => removed?,
    }
    session.print(&FileResult::WebhookRemoved { webhook: name, removed: true }, String::new)
}

json_structs! {
    struct QueueJson<'a> from (queue: &'a EventQueue) {
        path: &'a str = &queue.path,
        waiting: u64 = queue.waiting,
        behind_ms: u64 = queue.behind_ms,
        has_sender: bool = queue.sender != 0,
        error: Option<&'a str> = unless_empty(&queue.error),
        lost: u64 = queue.lost,
        has_volume_below: bool = queue.has_volume_below,
    }

    /// A webhook as JSON, without its secrets.
    struct WebhookJson<'a> from (webhook: &'a Webhook, queues: &[&'a EventQueue]) {
        webhook: &'a str = &webhook.name,
        arn: String = arn_of(&webhook.name),
        origin: String = webhook.origin(),
        r#for: &'a str = &webhook.for_path,
        buckets: Vec<QueueJson<'a>> = queues.iter().copied().map(QueueJson::new).collect(),
    }
}
