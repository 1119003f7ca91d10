//! `gfs standby run`

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use gfs_client::fs::{Durability, Gfs};
use gfs_proto::standby::Freshness;
use gfs_proto::text::{count_of, escape_controls, show_bytes};
use gfs_proto::time::{UnixMs, to_millis};
use serde::Serialize;
use tokio_util::sync::CancellationToken;

use super::access::Access;
use super::records::{self, Manifest, Promotion};
use super::send::Sender;
use super::sources::{self, Outgoing, Snapshot};
use super::store::{CompleteCopy, Store, incoming_name, number_of_next_copy, path_in_store, remove_for_good};
use crate::args::{ClientSettings, StandbyRun, TopSettings};
use crate::cmd::transfer::progress::stop_on_signal;
use crate::config::CommandSettings;
use crate::connection::session::Session;
use crate::exit::{
    self, IfFound, Interrupted, PartialFailure, error_with_advice, print_to_stderr, usage_error,
};
use crate::output::{Verbosity, print_unsorted};
use crate::values::date::show_date_from_ms;

/// How often the snapshots are made again because users, keys or bucket settings have changed meanwhile.
const SNAPSHOT_ATTEMPTS: usize = 5;
/// By default, the last copy is overdue after so many intervals.
const INTERVALS_UNTIL_OVERDUE: u32 = 4;

/// The result of one run, as printed by --json.
#[derive(Serialize, Default)]
struct RunTotals {
    /// The name of the new copy; `None` if no directory could be copied.
    copy: Option<String>,
    directories: u64,
    /// The directories that could not be copied. The new copy has their last complete state.
    failed: Vec<String>,
    /// What was sent.
    files: u64,
    bytes: u64,
    seconds: f64,
    #[serde(skip)]
    first_code: Option<u8>,
}

/// No later run can succeed until the operator does something.
#[derive(Debug, thiserror::Error)]
#[error("nothing was copied")]
struct Refused;

fn refusal(what: String, step: &str) -> anyhow::Error {
    error_with_advice(exit::USAGE, what, step).context(Refused)
}

pub(super) async fn run(top: &TopSettings, args: &StandbyRun) -> Result<()> {
    let stop = stop_on_signal()?;
    let root = sources::parse_path(&args.root).context("--root")?;
    let is_json = CommandSettings::merge_without_login(top, &args.settings)?.json;
    let mut has_succeeded = false;
    loop {
        let next = tokio::time::Instant::now() + args.every;
        match Box::pin(connect_and_copy(top, args, &root, is_json, &stop)).await {
            outcome if args.once => return outcome,
            Ok(()) => has_succeeded = true,
            Err(_) if stop.is_cancelled() => {}
            Err(error) if error.is::<Refused>() && !has_succeeded => return Err(error),
            Err(error) => drop(exit::report_error(&error, Verbosity::Command)),
        }
        if stop.run_until_cancelled(tokio::time::sleep_until(next)).await.is_none() {
            return Ok(());
        }
    }
}

async fn connect(
    top: &TopSettings,
    args: &StandbyRun,
    masters: &[String],
    token_file: Option<&std::path::PathBuf>,
) -> Result<Gfs> {
    let own = ClientSettings {
        masters: masters.to_vec(),
        config: args.settings.config.clone(),
        token_file: token_file.or(args.settings.token_file.as_ref()).cloned(),
        read_from: Some(crate::args::ReadFrom::default()),
        ..args.settings
    };
    let settings = CommandSettings::merge(top, &own).context(Refused)?;
    Ok(Box::pin(Session::connect_with_settings(settings, Durability::Synced)).await?.fs)
}

async fn connect_and_copy(
    top: &TopSettings,
    args: &StandbyRun,
    root: &str,
    is_json: bool,
    stop: &CancellationToken,
) -> Result<()> {
    let both = async {
        let primary = async {
            connect(top, args, &args.from, args.from_token_file.as_ref()).await.context("the primary")
        };
        let standby =
            async { connect(top, args, &args.to, args.to_token_file.as_ref()).await.context("the standby") };
        tokio::try_join!(primary, standby)
    };
    let (primary, standby) = stop.run_until_cancelled(both).await.ok_or(Interrupted)??;
    let copier =
        Copier { primary: &primary, standby: &standby, args, root, is_json, stop: stop.child_token() };
    let outcome = Box::pin(copier.lock_and_copy()).await;
    tokio::join!(primary.close(), standby.close());
    outcome
}

struct Copier<'a> {
    primary: &'a Gfs,
    standby: &'a Gfs,
    args: &'a StandbyRun,
    root: &'a str,
    is_json: bool,
    /// Also cancelled if the lock is lost.
    stop: CancellationToken,
}

/// What a run finds before it changes anything.
struct Start {
    directories: Vec<String>,
    of_primary: Promotion,
    of_standby: Promotion,
    /// The last copy of the same generation.
    last: Option<CompleteCopy>,
}

impl Copier<'_> {
    async fn lock_and_copy(&self) -> Result<()> {
        let store = Store(self.standby);
        let locked = async {
            if store.find_directory().await.context("the standby")?.is_none() {
                self.examine().await?;
            }
            store.create().await?;
            store.lock().await
        };
        let lock = self.stop.run_until_cancelled(Box::pin(locked)).await.ok_or(Interrupted)??;
        let is_lost = async {
            lock.lost().await;
            self.stop.cancel();
            std::future::pending().await
        };
        // Guard two_runs: through this connection, a run that has lost the lock changes no copy.
        let outcome =
            tokio::select! { outcome = Box::pin(self.copy(lock.fs())) => outcome, never = is_lost => never };
        let is_held = lock.is_held();
        lock.release().await.ok();
        match outcome {
            Err(_) if !is_held => Err(error_with_advice(
                exit::LOCK_LOST,
                "this run has stopped, because it lost its lock on the standby cluster",
                "the next `gfs standby run` continues the copy",
            )),
            outcome => outcome,
        }
    }

    /// Refuses a run that would copy the wrong cluster, or leave a directory without a copy.
    async fn examine(&self) -> Result<Start> {
        let (primary, standby) = (Store(self.primary), Store(self.standby));
        if self.primary.cluster_id() == self.standby.cluster_id() {
            return Err(usage_error("--from and --to point to the same cluster").context(Refused));
        }
        primary.find_directory().await.context("the primary")?;
        let (of_primary, of_standby) =
            (primary.promotion().await?.unwrap_or_default(), standby.promotion().await?.unwrap_or_default());
        // Guard old_primary_returns: its service must not undo what was done since the promotion.
        if of_standby.generation > of_primary.generation {
            let step = "swap --from and --to to copy from the new primary; if the promotion was only a test, run `gfs rm -r /.gfs/standby` on the promoted cluster instead";
            return Err(refusal(
                "the cluster given with --to was promoted, and is the primary now".to_owned(),
                step,
            ));
        }
        if of_primary.generation > 0 && of_primary.finished_ms.is_none() {
            return Err(refusal(
                "the promotion of the cluster given with --from is unfinished".to_owned(),
                "run `gfs standby promote` there again",
            ));
        }
        // Guard exchanged_by_mistake: the standby's outdated users would replace those of the primary.
        if primary.last_copy().await?.is_some_and(|CompleteCopy { manifest, .. }| {
            manifest.generation >= of_primary.generation
                && manifest.primary == self.standby.cluster_id().to_string()
        }) {
            return Err(refusal(
                "the cluster given with --from is the standby of the cluster given with --to".to_owned(),
                "swap --from and --to, or first run `gfs standby promote` on the standby",
            ));
        }
        let last =
            standby.last_copy().await?.filter(|last| last.manifest.generation >= of_primary.generation);
        if let Some(last) =
            last.as_ref().filter(|last| last.manifest.primary != self.primary.cluster_id().to_string())
        {
            let step =
                "check --from and --to; `gfs rm -r /.gfs/standby` on the standby removes all its copies";
            return Err(refusal(
                format!("the standby already has copies of another cluster, {}", last.manifest.primary),
                step,
            ));
        }
        let directories = sources::choose(self.primary, self.args, self.root).await;
        let directories = directories.map_err(|error| {
            if exit::code_of(&error) == exit::UNAVAILABLE { error } else { error.context(Refused) }
        })?;
        self.check_choice(&directories, last.as_ref(), &of_primary).await?;
        Ok(Start { directories, of_primary, of_standby, last })
    }

    async fn check_choice(
        &self,
        chosen: &[String],
        last: Option<&CompleteCopy>,
        promotion: &Promotion,
    ) -> Result<()> {
        let earlier: Vec<&String> = match last {
            Some(last) => last.manifest.directories.iter().map(|directory| &directory.path).collect(),
            None => promotion.taken_ms.keys().collect(),
        };
        let is_chosen =
            |path: &&&String| chosen.iter().any(|other| sources::rest_below(path, other).is_some());
        for path in earlier.iter().filter(|path| !is_chosen(path) && !self.args.drop_others) {
            if self.primary.exists(*path).await? {
                let step = "name that directory too, or add --drop-others to stop copying it";
                return Err(refusal(
                    format!("the last copy has the directory {path}, but this command leaves it out"),
                    step,
                ));
            }
        }
        let outgoing = Outgoing { primary: self.primary, standby: self.standby.cluster_id() };
        for typed in &self.args.directories {
            let path = sources::parse_path(typed)?;
            match outgoing.check(&path).await {
                Err(error) if !earlier.contains(&&path) && exit::code_of(&error) != exit::UNAVAILABLE => {
                    return Err(error.context(Refused));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// `standby` is the connection that holds the lock.
    async fn copy(&self, standby: &Gfs) -> Result<()> {
        let started = Instant::now();
        let start = self.stop.run_until_cancelled(Box::pin(self.examine())).await.ok_or(Interrupted)??;
        self.publish_freshness(standby, start.last.as_ref()).await?;
        let outgoing = Outgoing { primary: self.primary, standby: self.standby.cluster_id() };
        let mut totals = RunTotals { directories: start.directories.len() as u64, ..RunTotals::default() };
        let copied = Box::pin(self.send_and_complete(standby, &start, &outgoing, &mut totals)).await;
        // Until they are removed, each write to the primary copies a chunk. The next run removes them in any case.
        let is_outage = copied.as_ref().is_err_and(exit::is_outage);
        let cleared = if is_outage { Ok(()) } else { outgoing.clear(&start.directories).await };
        copied?;
        if totals.failed.is_empty() {
            cleared?;
        }
        totals.seconds = started.elapsed().as_secs_f64();
        print_unsorted(self.is_json, &totals, || {
            match totals.copy.as_ref().filter(|_| !self.args.quiet && totals.failed.is_empty()) {
                Some(name) => format!(
                    "copy {name} is complete: {}, {} ({}) sent in {:.1} s",
                    count_of(totals.directories, "tree"),
                    count_of(totals.files, "file"),
                    show_bytes(totals.bytes),
                    totals.seconds
                ),
                None => String::new(),
            }
        })?;
        let failure = |code| PartialFailure {
            failed: totals.failed.len() as u64,
            all: totals.directories,
            given_up: false,
            code,
        };
        totals.first_code.map_or(Ok(()), |code| {
            Err(anyhow::Error::new(failure(code))
                .context("some directories could not be copied to the standby in this run"))
        })
    }

    async fn is_primary_down(&self, error: &anyhow::Error) -> bool {
        exit::code_of(error) == exit::UNAVAILABLE && self.primary.exists("/").await.is_err()
    }

    async fn publish_freshness(&self, standby: &Gfs, last: Option<&CompleteCopy>) -> Result<()> {
        let age_max: Duration =
            self.args.max_age.unwrap_or(self.args.every.saturating_mul(INTERVALS_UNTIL_OVERDUE));
        let taken = UnixMs::from_raw(last.and_then(CompleteCopy::taken_ms).unwrap_or(0));
        Store(standby).set_freshness(Some(Freshness { taken, age_max_ms: to_millis(age_max) })).await
    }

    /// Makes the snapshots between two equal readings of the users, keys and bucket settings, so that all belong together.
    async fn take_snapshots(
        &self,
        directories: &[String],
        outgoing: &Outgoing<'_>,
    ) -> Result<(Access, Vec<Result<Snapshot>>)> {
        Store(self.primary).create().await?;
        let mut before = Access::read(self.primary, self.root, directories).await?;
        for _ in 0..SNAPSHOT_ATTEMPTS {
            outgoing.clear(directories).await?;
            let mut snapshots = Vec::new();
            for (number, path) in directories.iter().enumerate() {
                match outgoing.take(path, number).await {
                    Err(error) if self.is_primary_down(&error).await => return Err(error),
                    taken => snapshots.push(taken),
                }
            }
            let after = Access::read(self.primary, self.root, directories).await?;
            if std::mem::replace(&mut before, after) == before {
                return Ok((before, snapshots));
            }
        }
        anyhow::bail!(
            "the users, keys or bucket settings of the primary keep changing while they are read, so they were not copied: the next run tries again"
        )
    }

    async fn send_and_complete(
        &self,
        standby: &Gfs,
        start: &Start,
        outgoing: &Outgoing<'_>,
        totals: &mut RunTotals,
    ) -> Result<()> {
        let taken =
            self.stop.run_until_cancelled(Box::pin(self.take_snapshots(&start.directories, outgoing)));
        let (access, snapshots) = taken.await.ok_or(Interrupted)?.context("the primary")?;
        let text = access.to_text()?;
        let sender = Sender {
            primary: self.primary,
            standby,
            args: self.args,
            is_json: self.is_json,
            primary_promoted_ms: start.of_primary.finished_ms.unwrap_or(0),
            standby_promoted_ms: start.of_standby.finished_ms.unwrap_or(0),
            stop: &self.stop,
        };
        let (primary, generation) = (self.primary.cluster_id().to_string(), start.of_primary.generation);
        let mut manifest =
            Manifest { primary, generation, root: self.root.to_owned(), ..Manifest::default() };
        let was_primary = start.of_primary.former_primary == self.standby.cluster_id().to_string();
        for (path, snapshot) in start.directories.iter().zip(snapshots) {
            let is_bucket = access.buckets().any(|(_, bucket)| bucket == *path);
            match async { Box::pin(sender.send(snapshot?, is_bucket)).await }.await {
                Ok((mut directory, sent)) => {
                    directory.sent_until_ms =
                        start.of_primary.taken_ms.get(path).copied().filter(|_| was_primary);
                    manifest.directories.push(directory);
                    (totals.files, totals.bytes) = (totals.files + sent.files, totals.bytes + sent.bytes);
                }
                Err(_) if self.stop.is_cancelled() => return Err(Interrupted.into()),
                // Each further directory would wait for its timeouts, too.
                Err(error) if self.is_primary_down(&error).await => return Err(error),
                Err(error) => {
                    print_to_stderr(&format!(
                        "gfs: no new copy of {}: {}",
                        escape_controls(path),
                        exit::message_of(&error)
                    ));
                    totals.first_code.get_or_insert(exit::code_of(&error));
                    totals.failed.push(path.clone());
                }
            }
        }
        // A run without any new directory must not push an older copy out.
        if manifest.directories.is_empty() && !totals.failed.is_empty() {
            return Ok(());
        }
        let earlier = [
            start.last.as_ref().map_or(&start.of_primary.principals, |last| &last.manifest.principals),
            &start.of_primary.principals,
        ];
        manifest.principals = access.principals(&earlier, &Access::read(self.standby, "/", &[]).await?);
        totals.copy =
            Some(Box::pin(self.complete(standby, start, &mut manifest, &totals.failed, text)).await?);
        Box::pin(access.apply_users(self.standby, &manifest.principals))
            .await
            .context("can't update the users of the standby")?;
        for obstacle in Box::pin(access.find_obstacles(self.standby)).await? {
            print_to_stderr(&format!("gfs: a promotion would leave out the {obstacle}"));
        }
        self.remove_what_is_outdated(standby, &start.directories).await
    }

    /// Makes a complete copy from snapshots of the incoming directories, and returns its name. It appears with one rename.
    /// For each `failed` directory it has the state of the previous copy.
    async fn complete(
        &self,
        fs: &Gfs,
        start: &Start,
        manifest: &mut Manifest,
        failed: &[String],
        access: String,
    ) -> Result<String> {
        let (store, staging) = (Store(fs), path_in_store("staging"));
        remove_for_good(fs, &staging).await?;
        fs.create_dir(&staging).await?;
        let newest_ms = manifest.directories.iter().map(|directory| directory.taken_ms).max();
        for path in manifest.directories.iter().map(|directory| &directory.path) {
            fs.copy(
                path_in_store(&format!("incoming/{}", incoming_name(path))),
                format!("{staging}/files{path}"),
            )
            .parents()
            .await?;
        }
        for path in failed {
            match start.last.as_ref().and_then(|last| Some((last, last.manifest.directory(path)?))) {
                Some((last, directory)) => {
                    fs.copy(last.files_of(path), format!("{staging}/files{path}")).parents().await?;
                    manifest.directories.push(directory.clone());
                }
                None => manifest.missing.push(path.clone()),
            }
        }
        fs.write(format!("{staging}/access.toml"), access).mode(0o600).await?;
        let written = fs.write(format!("{staging}/manifest.json"), records::encode(manifest)?).await?;
        let number = number_of_next_copy(&store.copy_names().await?)?;
        let date =
            show_date_from_ms(newest_ms.unwrap_or_else(|| crate::values::date::to_unix_ms(written.created)));
        let digits: String = date.chars().filter(char::is_ascii_digit).collect();
        let name = format!("{number:08}-{}T{}Z", &digits[..8], &digits[8..]);
        fs.rename(&staging, path_in_store(&format!("copies/{name}"))).parents().await?;
        self.publish_freshness(fs, store.copy(&name).await?.as_ref()).await?;
        Ok(name)
    }

    async fn remove_what_is_outdated(&self, fs: &Gfs, directories: &[String]) -> Result<()> {
        for name in Store(fs).copy_names().await?.iter().rev().skip(self.args.keep.into()) {
            remove_for_good(fs, &path_in_store(&format!("copies/{name}"))).await?;
        }
        let wanted: std::collections::BTreeSet<_> =
            directories.iter().map(|path| incoming_name(path)).collect();
        let incoming = fs.list(path_in_store("incoming")).await.if_found()?.unwrap_or_default();
        for entry in incoming.iter().filter(|entry| !wanted.contains(&entry.name)) {
            remove_for_good(fs, &path_in_store(&format!("incoming/{}", entry.name))).await?;
        }
        Ok(())
    }
}
