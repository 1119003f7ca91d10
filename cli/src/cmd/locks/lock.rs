//! `gfs lock`

use std::ffi::{OsStr, OsString};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result};
use gfs_client::fs::{ErrorKind, Lock};
use gfs_proto::random::{Random, SystemRandom};
use rustix::process::{Pid, Signal};

use super::command_guard::CommandGuard;
use super::passed_signals::PassedSignals;
use super::process_tree::ProcessTree;
use crate::args;
use crate::connection::session::Session;
use crate::exit::{self, CommandFailed, Interrupted, error_with_advice, print_to_stderr, usage_error};
use crate::files::remote_path::normalize_path;
use crate::files::umask::{FILE_MODE, NewModes};

const TOKEN_VARIABLE: &str = "GFS_LOCK_TOKEN";
/// Marks the processes of one command. The token can't: locks of other clusters and volumes may have the same.
const RUN_VARIABLE: &str = "GFS_LOCK_RUN";
/// How long a lock that may be lost is still given back. The masters have mostly been silent for long by then.
const LAST_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

enum Ending {
    Exited(ExitStatus),
    LockLost,
}

pub(crate) async fn run(session: &Session, args: &args::Lock) -> Result<()> {
    let path = &*normalize_path(&args.path);
    let mut signals = PassedSignals::listen()?;
    let lock = tokio::select! {
        biased;
        _ = signals.next() => return Err(Interrupted.into()),
        lock = take(session, path, args) => lock?,
    };
    let status = match run_command(&lock, &args.command, &mut signals).await {
        Ok(Ending::Exited(status)) => Ok(status),
        Ok(Ending::LockLost) => {
            tokio::time::timeout(LAST_RELEASE_TIMEOUT, lock.release()).await.ok();
            return Err(lost_error(path, "so the command was stopped"));
        }
        Err(error) => Err(error),
    };
    match lock.release().await {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::LockLost => {
            status?;
            return Err(lost_error(path, "perhaps before the command ended"));
        }
        // The command had the lock all the time, so its result stands.
        Err(error) => print_to_stderr(&format!(
            "gfs: can't release {path}, so the next client may wait half a minute for it: {error}"
        )),
    }
    match code_of_status(status?) {
        exit::OK => Ok(()),
        code => Err(CommandFailed { code }.into()),
    }
}

async fn take(session: &Session, path: &str, args: &args::Lock) -> Result<Lock> {
    let fs = &session.fs;
    // The SDK would make the file without regard to the umask.
    fs.open_or_create(path).changes(NewModes::new(fs).for_file(FILE_MODE).await?).await?;
    let wait = if args.no_wait { Duration::ZERO } else { args.wait.unwrap_or(Duration::MAX) };
    let lock = fs.lock(path).wait(wait);
    Ok(if args.shared { lock.shared() } else { lock }.await?)
}

/// Runs the command until it ends, or ends it when the lock is lost. It stays in our process group, so that it can use
/// the terminal.
async fn run_command(lock: &Lock, words: &[OsString], signals: &mut PassedSignals) -> Result<Ending> {
    let (program, arguments) =
        words.split_first().ok_or_else(|| usage_error("a command is needed after --"))?;
    let run = SystemRandom.bits64().to_string();
    let mut guard = CommandGuard::start(&format!("{RUN_VARIABLE}={run}")).await?;
    let mut command = tokio::process::Command::new(program);
    command
        .args(arguments)
        .env(TOKEN_VARIABLE, lock.token().to_string())
        .env(RUN_VARIABLE, run)
        .kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| start_error(program, &error))?;
    let id = child
        .id()
        .and_then(|id| Pid::from_raw(id.cast_signed()))
        .context("can't get the process id of the started command")?;
    guard.watch(id).await?;
    let mut lost = std::pin::pin!(lock.lost());
    // What must not outlive the lock. A shell that a signal ends leaves its children running.
    let mut doomed = ProcessTree::default();
    let ending = loop {
        tokio::select! {
            biased;
            () = &mut lost => {
                doomed.add(id);
                break Ending::LockLost;
            }
            status = child.wait() => break Ending::Exited(status?),
            signal = signals.next() => {
                if ![Signal::USR1, Signal::USR2].contains(&signal) {
                    doomed.add(id);
                }
                PassedSignals::pass_on(signal, id);
            }
        }
    };
    doomed.end().await;
    Ok(ending)
}

fn start_error(program: &OsStr, error: &std::io::Error) -> anyhow::Error {
    let is_missing = error.kind() == std::io::ErrorKind::NotFound;
    error_with_advice(
        if is_missing { exit::COMMAND_NOT_FOUND } else { exit::COMMAND_NOT_RUNNABLE },
        format!("can't run {}: {error}", program.display()),
        "the first word after -- must be a local program; for a shell command line, write `-- sh -c 'LINE'`",
    )
}

fn lost_error(path: &str, consequence: &str) -> anyhow::Error {
    error_with_advice(
        exit::LOCK_LOST,
        format!("the lock on {path} was lost, {consequence}"),
        "the masters were unreachable, or an administrator evicted this holder or revoked its token; check the command's results, \
         then run it again",
    )
}

/// The exit code as a shell reports it.
fn code_of_status(status: ExitStatus) -> u8 {
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(exit::OTHER)
}
