//! The commands of the program `gfs`: every server and every user command. The only crate that uses all others.
#![allow(clippy::print_stdout, reason = "a command prints its result")]

mod args;
mod cmd;
mod config;
mod connection;
mod copy;
mod exit;
mod files;
#[cfg(test)]
mod fuzz;
mod listeners;
mod output;
mod process;
mod values;

use std::process::ExitCode;

use anyhow::Result;
use gfs_proto::trace::{self, Timing};

use crate::args::{Cli, Command};
use crate::connection::command_trace::CommandTrace;
use crate::output::Verbosity;

/// Runs the command line of this process. `commit` is appended to the version text: " (a1b2c3d)", or empty.
/// A server ends the process instead of returning.
pub fn main(commit: &str) -> ExitCode {
    args::set_version(commit);
    gfs_client::fs::Door::set_release(args::version());
    let arguments = args::normalize_arguments(std::env::args_os());
    if let Err(error) = process::secret_input::refuse_secret_arguments(&arguments) {
        return exit::report_error(&error, Verbosity::Command).into();
    }
    let cli = Cli::parse_or_exit(arguments);
    let server = matches!(
        &cli.command,
        Command::Master(args::Master { command: None, .. })
            | Command::Chunkserver(_)
            | Command::Gateway(_)
            | Command::Dev(_)
            | Command::Single(_)
            | Command::Page(args::WebUi { login: true, .. })
    );
    if matches!(
        cli.command,
        Command::Master(args::Master { command: None, .. })
            | Command::Chunkserver(_)
            | Command::Gateway(_)
            | Command::Single(_)
            | Command::Mount(_)
            | Command::Standby(args::Standby::Run(_))
    ) {
        process::memory::restart_with_allocator_settings();
    }
    let verbosity = if server { Verbosity::Server } else { Verbosity::Command };
    if cli.command.lacks_target() {
        let error = exit::usage_error("two paths are needed: the source and the target");
        return exit::report_error(&error, verbosity).into();
    }
    let trace = (!server).then(|| CommandTrace::begin(&cli.name));
    let error = run(cli, verbosity, trace.as_ref().map(|trace| trace.timing.clone())).err();
    let code = error.as_ref().map_or(exit::OK, |error| exit::report_error(error, verbosity));
    trace.inspect(|trace| trace.print_if_useful(error.as_ref()));
    if server {
        // `exit` would destroy RocksDB's global objects, and a thread that still closes a database would then abort.
        signal_hook::low_level::exit(code.into());
    }
    code.into()
}

fn run(cli: Cli, verbosity: Verbosity, timing: Option<Timing>) -> Result<()> {
    process::logging::start_logging(verbosity)?;
    gfs_proto::fault::start()?;
    if verbosity == Verbosity::Server {
        process::exit_with_parent::exit_with_parent()?;
        process::open_file_limit::raise_open_file_limit();
    }
    let mut runtime = process::runtime::builder();
    if matches!(cli.command, Command::WatchChunkserver(_) | Command::WatchLockedJob) {
        runtime.worker_threads(1);
    } else if std::thread::available_parallelism().is_ok_and(|processors| processors.get() == 1) {
        // Even with one processor, use two worker threads: one keeps answering while the other waits for the disk.
        runtime.worker_threads(2);
    }
    let runtime = runtime.build()?;
    if !matches!(cli.command, Command::WatchChunkserver(_) | Command::WatchLockedJob | Command::Dev(_)) {
        gfs_proto::task::start_common_beat();
        trace::watch_for_stalls(runtime.handle());
        runtime.spawn(process::memory::release_unused_buffers());
    }
    let outcome = runtime.block_on(trace::scope(timing, cmd::run(cli)));
    // The threads end with the process. To join them would wait for a blocked read of the standard input, and to detach them
    // while they end can crash (bug 19951 of glibc).
    std::mem::forget(runtime);
    outcome
}
