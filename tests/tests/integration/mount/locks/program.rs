//! A process that makes calls on files when a test tells it to. `program.py` lists the calls.
//!
//! The tests keep no file of a mount open themselves. Each process that another test starts would close a copy of it, and so
//! save the file, or wait for a frozen mount.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

/// Time for an answer. The longest wait is that for a silent holder.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Program {
    process: Child,
    answers: Receiver<String>,
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is_so() {
        assert!(began.elapsed() < ANSWER_TIMEOUT, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

impl Program {
    /// Its paths start at this directory.
    pub(crate) fn start(directory: &Path) -> Self {
        Self::start_script(include_str!("program.py"), directory)
    }

    /// Starts a program that has opened a file under the name `f`.
    pub(crate) fn with_file(directory: &Path, path: &str) -> Self {
        let mut program = Self::start(directory);
        program.run(&[&format!("open f {path} rw")]);
        program
    }

    /// Starts another script that answers lines. It gets the path as its argument.
    pub(crate) fn start_script(script: &str, path: &Path) -> Self {
        let mut python = Command::new("python3");
        python.args(["-I", "-c", script]).arg(path).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = python.spawn().unwrap();
        let (sender, answers) = channel();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        std::thread::spawn(move || lines.map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { process, answers }
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Begins a call, and does not wait for its answer.
    pub(crate) fn send(&mut self, line: &str) {
        self.process.stdin.as_mut().unwrap().write_all(format!("{line}\n").as_bytes()).unwrap();
    }

    #[track_caller]
    pub(crate) fn answer(&self) -> String {
        self.answers.recv_timeout(ANSWER_TIMEOUT).expect("the program does not answer")
    }

    pub(crate) fn answer_so_far(&self) -> Option<String> {
        self.answers.try_recv().ok()
    }

    #[track_caller]
    pub(crate) fn call(&mut self, line: &str) -> String {
        self.send(line);
        self.answer()
    }

    /// Makes calls that must succeed.
    #[track_caller]
    pub(crate) fn run(&mut self, lines: &[&str]) {
        for line in lines {
            assert_eq!(self.call(line), "ok", "{line}");
        }
    }

    /// Makes calls that must give these answers.
    #[track_caller]
    pub(crate) fn check(&mut self, calls: &[(&str, &str)]) {
        for (line, answer) in calls {
            assert_eq!(self.call(line), *answer, "{line}");
        }
    }

    /// Begins to wait for a lock, and returns when the program sleeps.
    #[track_caller]
    pub(crate) fn begin_wait(&mut self, lock: &str) {
        assert_eq!(self.call(&format!("wait {lock}")), "waiting");
        let status = format!("/proc/{}/status", self.id());
        wait_until("the program sleeps", || std::fs::read_to_string(&status).unwrap().contains("State:\tS"));
    }

    #[track_caller]
    pub(crate) fn wait_for_lock(&mut self, lock: &str) {
        self.begin_wait(lock);
        assert_eq!(self.answer(), "ok", "{lock}");
    }

    /// Kills the program, and waits for its end.
    #[track_caller]
    pub(crate) fn kill(mut self) {
        self.signal(Signal::KILL);
        wait_until("the killed program ends", || self.process.try_wait().unwrap().is_some());
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.process.kill().ok();
        // After a failure, the program may be stuck until its mount ends.
        if !std::thread::panicking() {
            self.process.wait().ok();
        }
    }
}
