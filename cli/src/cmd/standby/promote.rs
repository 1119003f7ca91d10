//! `gfs standby promote`. It records its progress, so that a second run never undoes what applications have written since.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use gfs_client::fs::Gfs;
use gfs_proto::text::{count_of, escape_controls};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::access::Access;
use super::aside::{self, Aside};
use super::place::Placement;
use super::records::{CopiedDirectory, Loss, Promotion};
use super::status::not_a_standby_error;
use super::store::{CLOSED_MODE, CompleteCopy, Store, path_in_store, remove_for_good};
use crate::args::StandbyPromote;
use crate::cmd::transfer::progress::stop_on_signal;
use crate::connection::session::Session;
use crate::exit::{self, Interrupted, error_with_advice};
use crate::values::date::{show_date_from_ms, to_unix_ms};

/// How long a full cluster gets to free the space of removed files, and how often it is tried meanwhile.
const ROOM_TIMEOUT: Duration = Duration::from_secs(60);
const ROOM_PERIOD: Duration = Duration::from_secs(1);

/// What no copy has, by its name in the JSON.
const NEVER_CARRIED: [(&str, &str); 7] = [
    ("tokens", "tokens: a user who has none for this cluster gets one with `gfs user add NAME --replace`"),
    ("operators", "administrators, gateways and monitors, and the root key of `gfs single`"),
    ("history", "old versions, the trash, unfinished uploads, and the ages that lifecycles count"),
    ("etags", "the ids of versions, and the ETags of files that were not stored through S3"),
    ("webhooks", "webhooks, the notifications of buckets, and the bookmarks of watchers"),
    ("share_links", "share links"),
    ("hard_links", "hard links between two of the copied directories, and all below cluster version 25"),
];

/// The result, as printed by --json.
#[derive(Serialize, Default)]
struct Outcome {
    copy: String,
    /// False if an earlier run had promoted the cluster.
    is_new: bool,
    directories: Vec<PromotedDirectory>,
    /// The directory with the files that this cluster never sent while it was the primary, if there are any.
    kept_aside: Option<String>,
    kept_aside_files: u64,
    /// What no copy has.
    never_carried: Vec<&'static str>,
    /// What this copy lacks beside that.
    not_carried: BTreeMap<String, Loss>,
    /// The directories without a complete copy, and the users, keys and buckets that this cluster has refused.
    left_out: Vec<String>,
}

#[derive(Serialize)]
struct PromotedDirectory {
    path: String,
    taken_ms: u64,
}

pub(super) async fn run(session: &Session, args: &StandbyPromote) -> Result<()> {
    let (store, stop) = (Store(&session.fs), stop_on_signal()?);
    store.find_directory().await?.ok_or_else(not_a_standby_error)?;
    let lock = stop.run_until_cancelled(store.lock()).await.ok_or(Interrupted)??;
    let promoted = stop.run_until_cancelled(Box::pin(promote(session, args, &stop))).await;
    lock.release().await.ok();
    let outcome = promoted.ok_or(Interrupted)??;
    session.print_unsorted(&outcome, || describe(&outcome))?;
    if outcome.left_out.is_empty() {
        return Ok(());
    }
    let step = format!(
        "to apply those settings, correct the file {} and give it to `gfs access apply`",
        path_in_store(&format!("copies/{}/access.toml", outcome.copy))
    );
    Err(error_with_advice(
        exit::OTHER,
        "this cluster is the primary now, but the settings that are listed as left out were not applied",
        step,
    ))
}

/// The copy to promote, and the record of its promotion.
async fn choose(store: &Store<'_>, wanted: Option<&str>) -> Result<(CompleteCopy, Promotion)> {
    let (earlier, names) = (store.promotion().await?, store.copy_names().await?);
    let unfinished = earlier.as_ref().filter(|promotion| promotion.finished_ms.is_none());
    if let Some((unfinished, _)) =
        unfinished.zip(wanted).filter(|(unfinished, wanted)| unfinished.copy != *wanted)
    {
        let what = format!("the promotion of the copy {} is unfinished", unfinished.copy);
        return Err(error_with_advice(exit::USAGE, what, "run the command without --copy to finish it"));
    }
    let name = unfinished
        .map(|it| it.copy.as_str())
        .or(wanted)
        .or(names.last().map(String::as_str))
        .ok_or_else(not_a_standby_error)?;
    let no_such_copy = || {
        error_with_advice(
            exit::NOT_FOUND,
            format!("the standby has no copy named {name:?}"),
            "`gfs standby status` lists the copies",
        )
    };
    let copy = if names.iter().any(|known| known == name) { store.copy(name).await? } else { None }
        .ok_or_else(no_such_copy)?;
    let manifest = &copy.manifest;
    let promotion = match earlier.clone() {
        // Guard promoted_twice: this copy is older than what applications have written here.
        Some(earlier) if earlier.generation > manifest.generation => {
            if earlier.finished_ms.is_some()
                && (earlier.copy != copy.name || store.freshness().await?.is_some())
            {
                let what = format!(
                    "this cluster has already been promoted since it received the copy {name}, so promoting that copy now would undo later changes"
                );
                return Err(error_with_advice(
                    exit::USAGE,
                    what,
                    format!("the files of that copy are below {}", copy.files_of("")),
                ));
            }
            earlier
        }
        Some(_) | None => Promotion {
            generation: manifest.next_generation()?,
            copy: copy.name.clone(),
            former_primary: manifest.primary.clone(),
            taken_ms: manifest
                .directories
                .iter()
                .map(|directory| (directory.path.clone(), directory.taken_ms))
                .collect(),
            principals: manifest.principals.clone(),
            ..Promotion::default()
        },
    };
    Ok((copy, promotion))
}

async fn promote(session: &Session, args: &StandbyPromote, stop: &CancellationToken) -> Result<Outcome> {
    let (fs, store) = (&session.fs, Store(&session.fs));
    let (copy, mut promotion) = choose(&store, args.copy.as_deref()).await?;
    let mut outcome = Outcome::of(&copy);
    if promotion.finished_ms.is_some() {
        return Ok(outcome);
    }
    let access =
        Access::parse(&copy.access_file(), &fs.read(copy.access_file()).await?, &copy.manifest.root)?;
    let placement = |directory| Placement {
        fs,
        directory,
        files: copy.files_of(&directory.path),
        access: &access,
        is_quiet: session.json,
        stop,
    };
    for directory in &copy.manifest.directories {
        placement(directory).find_present().await?;
    }
    if promotion.begun_ms == 0 {
        promotion.begun_ms = begin(&store, &promotion).await?;
    }
    let steps = async {
        Box::pin(access.close(fs, &promotion.principals)).await?;
        let aside = format!(
            "{}/{}",
            aside::DIRECTORY,
            show_date_from_ms(to_unix_ms(SystemTime::now())).replace(' ', "T")
        );
        for directory in &copy.manifest.directories {
            if !promotion.placed.contains(&directory.path) {
                let placed =
                    Box::pin(place(&placement(directory), &Aside { fs, top: &aside }, &mut promotion)).await;
                outcome.kept_aside_files += placed.with_context(|| directory.path.clone())?;
            }
        }
        outcome.kept_aside = (outcome.kept_aside_files > 0).then_some(aside);
        outcome.left_out.extend(Box::pin(access.apply(fs)).await?);
        finish(fs, &mut promotion).await
    };
    steps.await.context("the promotion is unfinished, and continues if you run the command again")?;
    Ok(Outcome { is_new: true, ..outcome })
}

/// Records the promotion, and returns the time of that. The incoming copies go first, because they may have filled the cluster.
/// If it becomes a standby again, a snapshot of its own directories is the better start anyway.
async fn begin(store: &Store<'_>, promotion: &Promotion) -> Result<u64> {
    remove_for_good(store.0, &path_in_store("incoming")).await?;
    let deadline = Instant::now() + ROOM_TIMEOUT;
    loop {
        match store.save_promotion(promotion).await {
            Ok(saved) => return Ok(to_unix_ms(saved.created)),
            Err(error) if !exit::is_cluster_full(&error) => return Err(error),
            Err(_) if Instant::now() < deadline => tokio::time::sleep(ROOM_PERIOD).await,
            Err(_) => {
                let step = format!(
                    "add a chunkserver, or remove a copy that you don't need with `gfs rm -r {}`",
                    path_in_store("copies/NAME")
                );
                return Err(error_with_advice(
                    exit::UNAVAILABLE,
                    "the cluster is full, so it was not promoted",
                    step,
                ));
            }
        }
    }
}

/// Returns how many files it has kept aside.
async fn place(placement: &Placement<'_>, aside: &Aside<'_>, promotion: &mut Promotion) -> Result<u64> {
    let (store, CopiedDirectory { path, sent_until_ms, .. }) = (Store(placement.fs), placement.directory);
    let (exists, is_begun) = (placement.find_present().await?.is_some(), promotion.begun.contains(path));
    if exists && !placement.fs.exists(aside::DIRECTORY).await? {
        placement.fs.create_dir(aside::DIRECTORY).mode(CLOSED_MODE).await?;
    }
    let kept = match sent_until_ms {
        _ if !exists => 0,
        _ if is_begun => aside.keep_changed(path, promotion.begun_ms, Some(&placement.files)).await?,
        Some(sent_until_ms) => aside.keep_changed(path, *sent_until_ms, None).await?,
        None => aside.keep_all(path).await?,
    };
    promotion.begun.insert(path.clone());
    store.save_promotion(promotion).await?;
    Box::pin(placement.run(exists, sent_until_ms.unwrap_or(0))).await?;
    promotion.placed.insert(path.clone());
    store.save_promotion(promotion).await?;
    Ok(kept)
}

async fn finish(fs: &Gfs, promotion: &mut Promotion) -> Result<()> {
    let store = Store(fs);
    store.set_freshness(None).await?;
    promotion.finished_ms = Some(to_unix_ms(store.save_promotion(promotion).await?.created));
    store.save_promotion(promotion).await.map(drop)
}

impl Outcome {
    fn of(copy: &CompleteCopy) -> Self {
        let mut outcome = Self {
            copy: copy.name.clone(),
            never_carried: NEVER_CARRIED.map(|(name, _)| name).into(),
            ..Self::default()
        };
        for CopiedDirectory { path, taken_ms, losses, .. } in &copy.manifest.directories {
            outcome.directories.push(PromotedDirectory { path: path.clone(), taken_ms: *taken_ms });
            for (what, loss) in losses {
                outcome
                    .not_carried
                    .entry(what.clone())
                    .or_insert_with(|| Loss { count: 0, ..loss.clone() })
                    .count += loss.count;
            }
        }
        outcome.left_out = copy
            .manifest
            .missing
            .iter()
            .map(|path| format!("directory {path}: it has no complete copy"))
            .collect();
        outcome
    }
}

fn describe(outcome: &Outcome) -> String {
    if !outcome.is_new {
        return format!(
            "this cluster is the primary already, with the copy {}: nothing was changed",
            outcome.copy
        );
    }
    let mut lines = vec![format!("this cluster is the primary now, with the copy {}", outcome.copy)];
    lines.extend(
        outcome
            .directories
            .iter()
            .map(|it| format!("  {}: as of {} UTC", it.path, show_date_from_ms(it.taken_ms))),
    );
    if let Some(aside) = &outcome.kept_aside {
        lines.push(format!(
            "kept aside in {aside}: {} that this cluster never sent",
            count_of(outcome.kept_aside_files, "file")
        ));
    }
    lines.push("not carried over:".to_owned());
    lines.extend(NEVER_CARRIED.map(|(_, text)| format!("  {text}")));
    for (what, Loss { count, example }) in &outcome.not_carried {
        let more = if *count > 1 { format!(" and {} more", count - 1) } else { String::new() };
        lines.push(format!("  {}, of {example}{more}", what.replace('_', " ")));
    }
    lines.extend((!outcome.left_out.is_empty()).then(|| "left out:".to_owned()));
    lines.extend(outcome.left_out.iter().map(|what| format!("  {what}")));
    lines.iter().map(|line| escape_controls(line)).collect::<Vec<_>>().join("\n")
}
