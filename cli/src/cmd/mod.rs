//! The commands, in a folder for each topic. A new command gets its flags in `args/`, a file here, and a line in
//! [`run`].
//!
//! May use: `args`, `config`, `connection`, `exit`, `files`, `output`, `process`, `values`.

mod access;
mod attributes;
pub(crate) mod backup;
pub(crate) mod cluster;
mod completions_and_man;
mod listing;
mod namespace;
pub(crate) mod serve;
mod transfer;

use std::ffi::OsStr;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use gfs_client::fs::{Cause, Connect, Durability, Error, Gfs};
use gfs_proto::error::UNKNOWN_REQUEST;
use serde::Serialize;

use self::access::{closing, login, s3_keys, user_and_invite};
use self::attributes::{chmod, chown, set, touch, truncate};
use self::backup::{backup_and_restore, key_files};
use self::cluster::{chunks, chunkservers, df, fsck, masters, status};
use self::listing::{du, find, ls, stat};
use self::namespace::{ln, mkdir, mv, rm, snapshot, trash};
use self::serve::{dev, gateway, master_and_chunkserver, mount};
use self::transfer::{append, cat, get, put};
use crate::args::{self, Cli, ClientSettings, Command, TopSettings};
use crate::config;
use crate::connection::master_certificate;
use crate::exit::usage_error;

pub(crate) async fn run(cli: Cli) -> Result<()> {
    let top = cli.settings;
    match cli.command {
        Command::Dev(args) => dev::run(args::Dev { json: args.json || top.json, ..args }).await,
        Command::Master(args::Master { command: Some(command), .. }) => masters::run(&top, command).await,
        Command::Master(args) => master_and_chunkserver::run_master(&top, args).await,
        Command::Chunkserver(args) => master_and_chunkserver::run_chunkserver(&top, args).await,
        Command::DetachDisk(args) => master_and_chunkserver::detach_disk(&top, &args),
        Command::WatchChunkserver(args) => master_and_chunkserver::watch_chunkserver(&args).await,
        Command::Gateway(args) => gateway::run(&top, args).await,
        Command::Key(args) => s3_keys::run(&top, args).await,
        Command::Ls(args) => run_allowing_stale_reads(&top, &args.settings, ls::run, &args).await,
        Command::Mount(args) => mount::run(&top, args).await,
        Command::Mkdir(args) => run_connected(&top, &args.settings, mkdir::run, &args).await,
        Command::Put(args) => {
            Session::connect_with_durability(&top, &args.settings, args.durability)
                .await?
                .run_and_close(put::run, &args)
                .await
        }
        Command::Get(args) => run_allowing_stale_reads(&top, &args.settings, get::run, &args).await,
        Command::Cat(args) => run_allowing_stale_reads(&top, &args.settings, cat::run, &args).await,
        Command::Append(args) => {
            Session::connect_with_durability(&top, &args.settings, args.durability)
                .await?
                .run_and_close(append::run, &args)
                .await
        }
        Command::Stat(args) => run_allowing_stale_reads(&top, &args.settings, stat::run, &args).await,
        Command::Find(args) => run_allowing_stale_reads(&top, &args.settings, find::run, &args).await,
        Command::Du(args) => run_allowing_stale_reads(&top, &args.settings, du::run, &args).await,
        Command::Ln(args) => run_connected(&top, &args.settings, ln::run, &args).await,
        Command::Chmod(args) => run_connected(&top, &args.settings, chmod::run, &args).await,
        Command::Chown(args) => run_connected(&top, &args.settings, chown::run, &args).await,
        Command::Touch(args) => run_connected(&top, &args.settings, touch::run, &args).await,
        Command::Truncate(args) => run_connected(&top, &args.settings, truncate::run, &args).await,
        Command::Set(args) => run_connected(&top, &args.settings, set::run, &args).await,
        Command::Snapshot(args) => run_connected(&top, &args.settings, snapshot::run, &args).await,
        Command::Mv(args) => run_connected(&top, &args.settings, mv::run, &args).await,
        Command::Rm(args) => run_connected(&top, &args.settings, rm::run, &args).await,
        Command::Undelete(args) => run_connected(&top, &args.settings, trash::undelete, &args).await,
        Command::Trash(args::Trash::List(args)) => {
            run_allowing_stale_reads(&top, &args.settings, trash::list, &args).await
        }
        Command::Trash(args::Trash::Empty(args)) => {
            run_connected(&top, &args.settings, trash::empty, &args).await
        }
        Command::Chunks(args) => run_allowing_stale_reads(&top, &args.settings, chunks::run, &args).await,
        Command::Fsck(args) => run_connected(&top, &args.settings, fsck::run, &args).await,
        Command::Df(args) => run_connected(&top, &args.settings, df::run, &args).await,
        Command::Backup(args) => run_connected(&top, &args.settings, backup_and_restore::backup, &args).await,
        Command::BackupKey(args) => key_files::run(&top, &args).await,
        Command::Restore(args) => backup_and_restore::restore(&top, &args).await,
        Command::Server(args) => chunkservers::run(&top, args).await,
        Command::OkToStop(args) => run_connected(&top, &args.settings, chunkservers::ok_to_stop, &args).await,
        Command::Cluster(args::Cluster::Status(args)) => {
            run_connected(&top, &args.settings, status::print_status, &args).await
        }
        Command::Login(args) => login::login(&top, &args).await,
        Command::Logout(args) => login::logout(&top, &args),
        Command::Whoami(args) => run_connected(&top, &args.settings, login::whoami, &args).await,
        Command::User(args) => user_and_invite::run(&top, args).await,
        Command::Invite(args) => run_connected(&top, &args.settings, user_and_invite::invite, &args).await,
        Command::Access(args) => closing::run(&top, args).await,
        Command::Completions(args) => completions_and_man::print_completions(args.shell),
        Command::Man(args) => completions_and_man::write_man_pages(&args.dir),
        Command::Cluster(args::Cluster::Set(args)) => {
            run_connected(&top, &args.settings, status::change_settings, &args).await
        }
        Command::Cluster(args::Cluster::Forget(args)) => {
            run_connected(&top, &args.settings, status::forget_server, &args).await
        }
    }
}

/// Connects to the leader, runs a command, and closes the session.
async fn run_connected<Args>(
    top: &TopSettings,
    own: &ClientSettings,
    command: impl AsyncFnOnce(&Session, &Args) -> Result<()>,
    args: &Args,
) -> Result<()> {
    Session::connect(top, own).await?.run_and_close(command, args).await
}

/// Like [`run_connected`], but answers may be as old as `--read-from` allows. Only for commands that change nothing:
/// a change must not depend on an old answer.
async fn run_allowing_stale_reads<Args>(
    top: &TopSettings,
    own: &ClientSettings,
    command: impl AsyncFnOnce(&Session, &Args) -> Result<()>,
    args: &Args,
) -> Result<()> {
    let settings = config::CommandSettings::merge(top, own)?;
    Session::connect_with_settings(settings, Durability::Synced).await?.run_and_close(command, args).await
}

/// A user command's connection and output format.
pub(crate) struct Session {
    pub(crate) fs: Gfs,
    pub(crate) json: bool,
    /// The value of `--timeout`.
    pub(crate) timeout: Duration,
    settings: config::CommandSettings,
}

impl Session {
    async fn connect(top: &TopSettings, own: &ClientSettings) -> Result<Self> {
        Self::connect_with_durability(top, own, args::Durability::Synced).await
    }

    async fn connect_with_durability(
        top: &TopSettings,
        own: &ClientSettings,
        durability: args::Durability,
    ) -> Result<Self> {
        let settings =
            config::CommandSettings { max_age: Duration::ZERO, ..config::CommandSettings::merge(top, own)? };
        let durability = match durability {
            args::Durability::Synced => Durability::Synced,
            args::Durability::Replicated => Durability::Replicated,
        };
        Self::connect_with_settings(settings, durability).await
    }

    async fn connect_with_settings(
        settings: config::CommandSettings,
        durability: Durability,
    ) -> Result<Self> {
        let connect = settings.connect().durability(durability).max_staleness(settings.max_age);
        Self::start(settings, connect).await
    }

    /// Connects with the certificate of the master in `data` if it has one, and never with a token.
    async fn connect_as_master(settings: config::CommandSettings, data: &Path) -> Result<Self> {
        let environment = master_certificate::environment(data)?.unwrap_or_else(gfs_proto::Environment::real);
        let connect = Gfs::connect(&settings.masters).patience(settings.timeout).environment(&environment);
        Self::start(settings, connect).await
    }

    async fn start(settings: config::CommandSettings, connect: Connect) -> Result<Self> {
        match crate::connection::quorum_advice::warn_if_masters_silent(&settings, connect.into_future()).await
        {
            Ok(fs) => Ok(Self { fs, json: settings.json, timeout: settings.timeout, settings }),
            Err(error) => Err(crate::connection::quorum_advice::add_quorum_advice(
                &settings,
                explain_not_a_master(&settings.masters, error),
            )
            .await),
        }
    }

    async fn run_and_close<Args>(
        self,
        command: impl AsyncFnOnce(&Self, &Args) -> Result<()>,
        args: &Args,
    ) -> Result<()> {
        let outcome = command(&self, args).await;
        let explained = async {
            match outcome {
                Err(error) => {
                    Err(crate::connection::quorum_advice::add_quorum_advice(&self.settings, error).await)
                }
                done => done,
            }
        };
        // Explain the error and close the session at the same time: each waits a second for masters that don't answer.
        tokio::join!(explained, self.fs.close()).0
    }

    /// Prints a value: as a line of JSON, or as `text`.
    pub(crate) fn print(&self, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<()> {
        print_value(self.json, value, text)
    }
}

/// [`Session::print`] for commands without a session.
fn print_value(is_json: bool, value: &impl Serialize, text: impl FnOnce() -> String) -> Result<()> {
    if is_json {
        return print_json(value);
    }
    let text = text();
    if !text.is_empty() {
        print_line(&text)?;
    }
    Ok(())
}

/// The error for a path that has to be a directory. If nothing is there, it says how to make one.
async fn not_a_directory_error(fs: &Gfs, path: &str) -> anyhow::Error {
    let is_there = fs.exists(normalize_path(path)).await.is_ok_and(|exists| exists);
    usage_error(match is_there {
        true => format!("{path} is not a directory"),
        false => {
            format!("there is no directory {path}: make it with `gfs mkdir -p {}`", shell_quote(path))
        }
    })
}

/// Explains the error of a server that answers but is not a master.
fn explain_not_a_master(masters: &[String], error: Error) -> anyhow::Error {
    let unknown = matches!(error.cause(), Some(Cause::Internal { what }) if what == UNKNOWN_REQUEST);
    if !unknown {
        return error.into();
    }
    usage_error(format!(
        "--masters {}: a chunkserver or another program answers there, not a master",
        masters.join(",")
    ))
}

pub(crate) fn print_json(value: &impl Serialize) -> Result<()> {
    print_line(&serde_json::to_string(value)?)
}

/// Prints a line. A closed pipe is an error here; `println!` would panic.
pub(crate) fn print_line(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(line.as_bytes())?;
    out.write_all(b"\n")?;
    Ok(())
}

/// Escapes control characters in a name, which could otherwise fake lines of output or control the terminal.
/// JSON output has the name unchanged.
pub(crate) fn escape_controls(text: &str) -> String {
    let show =
        |letter: char| if letter.is_control() { letter.escape_default().to_string() } else { letter.into() };
    text.chars().map(show).collect()
}

/// A path as it has to be typed in a shell, for commands that an error advises.
pub(crate) fn shell_quote(path: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+:=@%,".contains(letter);
    if path.chars().all(is_plain) { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// Removes repeated slashes, and slashes at the end, from a path.
pub(crate) fn normalize_path(path: &str) -> String {
    if !path.starts_with('/') {
        return path.to_owned();
    }
    let names: Vec<&str> = path.split('/').filter(|name| !name.is_empty()).collect();
    format!("/{}", names.join("/"))
}

/// A path in the cluster, from an argument that can also be a local path.
pub(crate) fn utf8_remote_path(argument: &OsStr) -> Result<&str> {
    argument.to_str().ok_or_else(|| {
        usage_error(format!("{}: paths in the cluster must be UTF-8", argument.to_string_lossy()))
    })
}

pub(crate) fn join_path(directory: &str, name: &str) -> String {
    if directory == "/" { format!("/{name}") } else { format!("{directory}/{name}") }
}

/// The last name of a path; empty for the root.
pub(crate) fn base_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_slashes_are_removed() {
        for (path, expected) in [("//", "/"), ("/a//b/", "/a/b"), ("/", "/"), ("a//b", "a//b"), ("", "")] {
            assert_eq!(normalize_path(path), expected);
        }
    }

    #[test]
    fn paths_in_advice_can_be_pasted_into_a_shell() {
        for (path, word) in [
            ("/a/report-1.pdf", "/a/report-1.pdf"),
            ("/gr\u{f6}\u{df}e", "/gr\u{f6}\u{df}e"),
            ("/my photos/$1", "'/my photos/$1'"),
            ("/ann's", r"'/ann'\''s'"),
        ] {
            assert_eq!(shell_quote(path), word);
        }
    }

    #[test]
    fn control_characters_in_names_are_escaped() {
        assert_eq!(escape_controls("/a b/\u{fc}"), "/a b/\u{fc}");
        assert_eq!(escape_controls("/a\n/b\t\u{1b}[2J\u{7f}\u{9b}"), r"/a\n/b\t\u{1b}[2J\u{7f}\u{9b}");
    }
}
