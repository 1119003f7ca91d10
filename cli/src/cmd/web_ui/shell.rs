//! Runs the command lines of the web UI. They are parsed like typed ones, and go to the same functions as their commands,
//! which then only print.

use anyhow::{Result, bail, ensure};
use clap::Parser;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use gfs_client::fs::{self, AccessChange, At, Attributes, Changes, EntryId, Gfs, New, Version};
use gfs_client::tokens::TokenSource;
use gfs_gateway::expiry::Run;
use gfs_gateway::keys::{self, FullKey, Key};
use gfs_gateway::lifecycle::Rule;
use gfs_gateway::object_metadata::ObjectMetadata;
use gfs_gateway::readers::{self, ReaderKind, Verdict};
use gfs_gateway::{private_buckets, root_key};
use gfs_page::{
    BucketSettings, CommandLine, Content, Expected, Failure, LifecycleRule, LifecycleRun, ListedKey,
    NewEntry, Outcome, Reader, Readers, Shell, SlowRequest,
};

use super::root_key_rights;
use crate::args::{self, Cli, Command, Switch};
use crate::cmd::access::{s3_keys, user_and_invite};
use crate::cmd::attributes::bucket::Bucket;
use crate::cmd::attributes::{chown, set, tag};
use crate::cmd::cluster::{chunkservers, disks};
use crate::cmd::locks::list_and_end;
use crate::cmd::namespace::{mkdir, rm, undelete};
use crate::cmd::traces;
use crate::cmd::transfer::put;
use crate::connection::quorum_advice::find_missing_masters;
use crate::exit::{self, IfFound, failed_with, usage_error};
use crate::files::remote_path::utf8_remote_path;
use crate::files::umask::{NewModes, current_umask};

pub(super) struct Commands {
    fs: Gfs,
    modes: NewModes,
    tokens: TokenSource,
    masters: Vec<String>,
    /// For a user of the root key, the directory of the buckets. `fs` then has a gateway's token, which allows more.
    root_of_key: Option<String>,
}

impl Commands {
    pub(super) fn new(fs: &Gfs, tokens: TokenSource, masters: &[String]) -> Self {
        Self {
            fs: fs.clone(),
            modes: NewModes::new(fs),
            tokens,
            masters: masters.to_vec(),
            root_of_key: None,
        }
    }

    pub(super) fn limited_to_root_key(self, root: &str) -> Self {
        Self { root_of_key: Some(root.to_owned()), ..self }
    }

    async fn run_line(&self, line: &CommandLine, content: Option<Content>) -> Result<Outcome> {
        let fs = &self.fs;
        let (id, version): (Option<EntryId>, Option<Version>) = match line.expected {
            Some(Expected::Id(id)) => (Some(id), None),
            Some(Expected::Version(version)) => (None, Some(version)),
            None => (None, None),
        };
        let command = parse(line)?;
        if let Some(root) = &self.root_of_key {
            root_key_rights::check(fs, root, &command).boxed().await?;
        }
        match (&command, content) {
            (Command::Put(args), Some(content)) if let [_, remote] = &args.paths[..] => {
                let path = utf8_remote_path(remote)?;
                match line.new_entry.filter(|_| version.is_none()) {
                    // Without changes, a file gets the mode that it also gets through S3.
                    Some(_) => drop(fs.upload(path, content).fresh().only_new().await?),
                    None => put::store_stream(fs, &self.modes, path, content, version).await?,
                }
            }
            (Command::Mkdir(args), None) if let [path] = &args.paths[..] => match line.new_entry {
                Some(new) => self.make_directory(args, path, new).boxed().await?,
                None => drop(mkdir::make(&self.modes, args, path).await?),
            },
            (Command::Chmod(args), None) if let ([path], Some(id)) = (&args.paths[..], id) => {
                let entry = shown_entry(fs, path, id).await?;
                let mode = args.mode.apply(entry.mode, entry.is_directory(), current_umask());
                fs.change(&entry, Changes::new().mode(mode)).await.map_err(|error| error.named(path))?;
            }
            (Command::Chown(args), None) if let ([path], Some(id)) = (&args.paths[..], id) => {
                let entry = shown_entry(fs, path, id).await?;
                fs.change(&entry, chown::changes_for(args.owner)).await.map_err(|error| error.named(path))?;
            }
            (Command::Mv(args), None) if let [source, target] = &args.paths[..] => {
                fs.rename(source, target).await?;
            }
            (Command::Rm(args), None) if let ([path], Some(id)) = (&args.paths[..], id) => {
                rm::removal(fs, args, path).if_id(id).await?;
            }
            (Command::Rm(args), None) if let ([path], Some(seen)) = (&args.paths[..], version) => {
                rm::removal(fs, args, path).if_unchanged(seen).await?;
            }
            (Command::Set(args), None) if let Some(id) = id => set::change_one(fs, args, id).await?,
            (Command::Tag(args), None) => {
                tag::change(fs, args, &args.path, id).await?;
            }
            (Command::Undelete(args), None) if let Some(id) = args.id => {
                undelete::restore_by_id(fs, &args.path, args.to.as_ref().unwrap_or(&args.path), id).await?;
            }
            (Command::Trash(args::Trash::Empty(args)), None) if let Some(id) = args.id => {
                fs.remove_from_trash(EntryId::from_raw(id)).await.if_found()?;
            }
            (Command::Locks(args), None) if let Some(holder) = args.end => {
                list_and_end::end_holder(fs, holder).await?;
            }
            (Command::Key(_) | Command::User(_) | Command::Share(_) | Command::Access(_), None) => {
                return change_access(fs, &command, line).boxed().await;
            }
            (Command::Server(args::Server::Drain(args)), None) => {
                chunkservers::begin_or_cancel_drain(fs, args).await?
            }
            (Command::Server(args::Server::Maintenance(args)), None) => {
                chunkservers::begin_or_end_maintenance(fs, args).await?;
            }
            (Command::Disk(args::Disk::Drain(args)), None) => {
                disks::drain::begin(fs, &args.disk).await?;
            }
            (Command::Disk(args::Disk::Undrain(args)), None) => {
                disks::drain::end(fs, &args.disk).await?;
            }
            (Command::Scrub(args), None) if args.no_wait => disks::scrub::begin(fs, args).await?,
            _ => bail!("the web UI can't run `{line}`"),
        }
        Ok(Outcome::Done)
    }

    async fn make_directory(&self, args: &args::Mkdir, path: &str, new: NewEntry) -> Result<()> {
        let changes = self.modes.for_directory(new.mode).await?;
        let changes = new.owner.into_iter().fold(changes, Changes::owner);
        let changes = new.group.into_iter().fold(changes, Changes::group);
        match self.fs.make(path, New::directory().changes(changes)).await {
            Err(error) if args.parents && failed_with!(error, AlreadyExists) => {}
            Err(error) => return Err(error.into()),
            Ok(_) if new.is_private_bucket => private_buckets::mark(&self.fs, path).await?,
            Ok(_) => {}
        }
        Ok(())
    }
}

/// Runs the commands about keys, users and share links.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new command must be refused")]
async fn change_access(fs: &Gfs, command: &Command, line: &CommandLine) -> Result<Outcome> {
    let admin = fs.admin();
    match command {
        // A policy or a secret would be read from a local file.
        Command::Key(args::Key::Create(args)) if !args.reads_local_input() => {
            let Key { id, secret, .. } = s3_keys::create_key(fs, args).await?.key;
            return Ok(Outcome::Key { id, secret });
        }
        Command::Key(args::Key::Renew(args)) => s3_keys::renew_key(fs, args).await?,
        Command::Key(args::Key::Remove(args)) if let [id] = &args.keys[..] => {
            s3_keys::remove_key(fs, id).await?
        }
        Command::User(args::User::Add(args)) => {
            let (user, token) = user_and_invite::add_user(fs, args).await?;
            if args.replace {
                return Ok(Outcome::Token(token.to_text()));
            }
            // The token can't be shown again, so a failure must not hide it.
            let readable =
                crate::cmd::access::readable::describe_readable(fs, &user).await.unwrap_or_else(|error| {
                    Some(format!("It is unknown what {} can read: {}", user.name, exit::message_of(&error)))
                });
            return Ok(Outcome::NewUser { token: token.to_text(), readable });
        }
        Command::User(args::User::Renew(args)) => admin.renew_user(&args.name, args.expires.date).await?,
        Command::User(args::User::Disable(args)) => admin.disable_user(&args.name).await?,
        Command::User(args::User::Enable(args)) => admin.enable_user(&args.name).await?,
        Command::User(args::User::Remove(args)) => user_and_invite::remove_user(fs, args).await?,
        Command::Share(args::Share::Revoke(args)) if let [id] = &args.ids[..] => {
            fs.revoke_share_link(id).await?
        }
        Command::Access(args::Access::ShareLinks(args)) => {
            admin.change_access(AccessChange::ShareLinks(args.switch == Switch::On)).await?;
        }
        _ => bail!("the web UI can't run `{line}`"),
    }
    Ok(Outcome::Done)
}

/// The entry at a path, if it is the one that the user has seen.
async fn shown_entry(fs: &Gfs, path: &str, id: EntryId) -> Result<Attributes> {
    let entry = fs.attributes(At::from(path).itself()).await?;
    ensure!(entry.id == id, "{path} was replaced meanwhile: try again");
    Ok(entry)
}

fn parse(line: &CommandLine) -> Result<Command> {
    // The first line of clap's error says what is wrong. The others are about the shell.
    let first_line = |error: clap::Error| {
        usage_error(error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: "))
    };
    Ok(Cli::try_parse_from(line.words()).map_err(first_line)?.command)
}

fn failure_of(error: &anyhow::Error) -> Failure {
    let may_have_happened =
        error.chain().any(|cause| cause.downcast_ref().is_some_and(fs::Error::may_have_happened));
    Failure { text: exit::message_of(error), may_have_happened }
}

fn without_secret(full: FullKey) -> ListedKey {
    let FullKey { key, managed: manages, policy, expires, ends_with_user, .. } = full;
    let paths = |write: bool| {
        let grants = key.grants.iter().filter(|grant| grant.write == write && !manages.contains(&grant.path));
        grants.map(|grant| grant.path.clone()).collect()
    };
    let (reads, writes, has_policy) = (paths(false), paths(true), policy.is_some());
    let user = key.user.map(|user| user.name);
    ListedKey {
        id: key.id,
        reads,
        writes,
        manages,
        has_policy,
        user,
        created: key.created,
        expires,
        ends_with_user,
    }
}

fn in_words(bucket: Bucket) -> BucketSettings {
    let rule = |rule: &Rule| LifecycleRule { id: rule.id.clone(), text: rule.to_string() };
    let run = |(run, has_ended): (Option<Run>, bool)| {
        run.map(|run| LifecycleRun {
            began_ms: run.began_ms,
            has_ended,
            removed: run.removed(),
            problem: run.problem(),
        })
    };
    BucketSettings {
        public: bucket.public.to_string(),
        expire_days: bucket.expire_days,
        rules: bucket.rules.iter().map(rule).collect(),
        runs: [(bucket.runs.last, true), (bucket.runs.current, false)].into_iter().filter_map(run).collect(),
    }
}

fn reader_in_words(reader: readers::Reader) -> Reader {
    Reader {
        kind: reader.kind.name().to_owned(),
        is_anonymous: matches!(reader.kind, ReaderKind::Public | ReaderKind::Link),
        is_conditional: reader.verdict == Verdict::OnlyIf,
        name: reader.name,
        reason: reader.reason,
    }
}

impl Shell for Commands {
    fn run(&self, command: CommandLine, content: Option<Content>) -> BoxFuture<'_, Result<Outcome, Failure>> {
        async move { self.run_line(&command, content).await.map_err(|error| failure_of(&error)) }.boxed()
    }

    fn keys(&self, skipped: usize, count: usize) -> BoxFuture<'_, Result<Vec<ListedKey>, Failure>> {
        let keys = keys::list_full(&self.fs).map_ok(without_secret).enumerate();
        let page = keys.filter_map(move |(index, key)| {
            std::future::ready((index >= skipped || key.is_err()).then_some(key))
        });
        page.take(count).err_into().try_collect().boxed()
    }

    fn bucket<'a>(&'a self, directory: &'a Attributes) -> BoxFuture<'a, Result<BucketSettings, Failure>> {
        async move {
            let bucket = Bucket::read(&self.fs, directory).await.map_err(|error| failure_of(&error))?;
            Ok(bucket.map(in_words).unwrap_or_default())
        }
        .boxed()
    }

    fn readers<'a>(&'a self, buckets: &'a str, path: &'a str) -> BoxFuture<'a, Result<Readers, Failure>> {
        async move {
            let all =
                readers::of(&self.fs, buckets, path).await.map_err(|error| failure_of(&error.into()))?;
            let allowed = all.readers.into_iter().filter(|reader| reader.verdict != Verdict::No);
            Ok(Readers { rows: allowed.map(reader_in_words).collect(), notes: all.notes })
        }
        .boxed()
    }

    fn mode_to_pass_on<'a>(&'a self, bucket: &'a Attributes) -> BoxFuture<'a, Result<u32, Failure>> {
        async move { Ok(private_buckets::mode_to_pass_on(&self.fs, bucket).await?) }.boxed()
    }

    fn check_reach<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            let Some(root) = &self.root_of_key else { return Ok(()) };
            root_key::check_reach(&self.fs, root, path).await.map_err(Failure::from)
        }
        .boxed()
    }

    fn object_metadata<'a>(
        &'a self,
        path: &'a str,
    ) -> BoxFuture<'a, Result<gfs_page::ObjectMetadata, Failure>> {
        async move {
            let (ObjectMetadata { content_type, tags }, _) = ObjectMetadata::read(&self.fs, path).await?;
            Ok(gfs_page::ObjectMetadata { content_type, tags })
        }
        .boxed()
    }

    fn slow_requests(&self) -> BoxFuture<'_, Result<Vec<SlowRequest>, Failure>> {
        traces::for_web_ui::list(&self.fs).boxed()
    }

    fn explain_trace<'a>(&'a self, trace_id: &'a str) -> BoxFuture<'a, Result<String, Failure>> {
        traces::for_web_ui::explain(&self.fs, trace_id).boxed()
    }

    fn quorum_advice(&self) -> BoxFuture<'_, Option<String>> {
        find_missing_masters(&self.tokens, &self.masters).boxed()
    }

    fn is_bucket_name(&self, name: &str) -> bool {
        gfs_gateway::is_bucket_name(name)
    }
}
