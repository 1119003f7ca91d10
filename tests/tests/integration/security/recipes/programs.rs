//! A mount, a gateway and a Python program that write and read files all the time.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, ensure};
use gfs_tests::s3::{Authentication, Client, Request};
use gfs_tests::{Cluster, KillOnDrop, Mounted, Need, Prerequisite, TIMEOUT, eventually, free_address};

use crate::security::authentication::{json_of, operate};

/// Leaves the processors to the servers.
const PAUSE: Duration = Duration::from_millis(50);
/// For each line of its input, stores that line, and prints what it reads back.
const PYTHON: &str = "
import sys, gfs
with gfs.Gfs() as fs:
    for line in sys.stdin:
        try:
            fs.write('/work/python', line)
            print(fs.read_text('/work/python'), end='', flush=True)
        except OSError as error:
            print(repr(error), flush=True)
";
/// The users of the programs, with their flags of `gfs user add`.
const USERS: [(&str, &str); 3] = [("pc", "--host --root"), ("s3", "--gateway"), ("job", "--uid 1500")];

/// Stores a text, and reads it back.
type Round = Box<dyn FnMut(&str) -> Result<String> + Send>;

#[derive(Default)]
struct Tally {
    rounds: usize,
    failures: Vec<String>,
    is_stopped: bool,
}

struct Program {
    name: &'static str,
    tally: Arc<Mutex<Tally>>,
    thread: Option<JoinHandle<()>>,
}

impl Program {
    fn start(name: &'static str, mut round: Round) -> Self {
        let tally = Arc::<Mutex<Tally>>::default();
        let counted = tally.clone();
        let thread = std::thread::spawn(move || {
            for number in (0..u64::MAX).take_while(|_| !counted.lock().unwrap().is_stopped) {
                let text = format!("round {number}\n");
                match round(&text) {
                    Ok(read) if read == text => counted.lock().unwrap().rounds += 1,
                    other => counted.lock().unwrap().failures.push(format!("{name}: {other:?}")),
                }
                std::thread::sleep(PAUSE);
            }
        });
        Self { name, tally, thread: Some(thread) }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.tally.lock().unwrap().is_stopped = true;
        self.thread.take().map(JoinHandle::join);
    }
}

pub(super) struct Programs(Vec<Program>);

impl Programs {
    pub(super) fn token_file(cluster: &Cluster, user: &str) -> PathBuf {
        cluster.directory().join(format!("{user}.token"))
    }

    /// Makes the users `pc`, `s3` and `job`, and starts the programs with their tokens.
    pub(super) async fn start(cluster: &Cluster) -> Self {
        operate(cluster, &["mkdir", "/work"]);
        operate(cluster, &["chmod", "777", "/work"]);
        let [pc, s3, job] = USERS.map(|(user, flags)| {
            let arguments: Vec<_> = ["user", "add", user].into_iter().chain(flags.split(' ')).collect();
            let file = Self::token_file(cluster, user);
            std::fs::write(&file, operate(cluster, &arguments)).unwrap();
            file
        });
        let rounds = [
            ("mount", Need::Fuse.is_met().then(|| mount(cluster, &pc))),
            ("gateway", Some(gateway(cluster, &s3).await)),
            ("Python", PythonSdk.is_met().then(|| python(cluster, &job))),
        ];
        let started = rounds.into_iter().filter_map(|(name, round)| Some(Program::start(name, round?)));
        let programs = Self(started.collect());
        programs.have_not_failed().await;
        programs
    }

    /// Waits until each program has worked again. Returns the failures since the last call.
    pub(super) async fn go_on(&self) -> Vec<String> {
        let mut failures = Vec::new();
        for Program { name, tally, .. } in &self.0 {
            // The first of these rounds may have begun earlier.
            let wanted = tally.lock().unwrap().rounds + 2;
            let has_worked = async || {
                let tally = tally.lock().unwrap();
                ensure!(tally.rounds >= wanted, "{:?}", tally.failures.last());
                Ok(())
            };
            eventually(&format!("the {name} works"), TIMEOUT, has_worked).await.unwrap();
            failures.append(&mut tally.lock().unwrap().failures);
        }
        failures
    }

    pub(super) async fn have_not_failed(&self) {
        assert_eq!(self.go_on().await, Vec::<String>::new());
    }
}

fn mount(cluster: &Cluster, token: &Path) -> Round {
    let mounted = Mounted::new(cluster, "mount", &["--token-file", token.to_str().unwrap()]).unwrap();
    Box::new(move |text| {
        let path = mounted.point().join("work/mount");
        let mut file = std::fs::File::create(&path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        Ok(std::fs::read_to_string(path)?)
    })
}

async fn gateway(cluster: &Cluster, token: &Path) -> Round {
    // The gateway has connections of its own for the user of a key.
    let key = json_of(cluster, &["key", "create", "--user", "job"]);
    let key = serde_json::from_value(key).unwrap();
    let address = free_address().unwrap();
    let mut command = cluster.gfs(&["gateway", "--s3", &address]).unwrap();
    let gateway = KillOnDrop(command.env("GFS_TOKEN_FILE", token).stdout(Stdio::null()).spawn().unwrap());
    let listens = async || Ok(std::net::TcpStream::connect(&address)?);
    eventually("the gateway listens", TIMEOUT, listens).await.unwrap();
    let client = Client::new(&address, Authentication::Header(key));
    Box::new(move |text| {
        let _runs = &gateway;
        client.send_blocking(Request::new("PUT", "/work/s3").body(text.as_bytes()))?.successful()?;
        Ok(String::from_utf8(client.send_blocking(Request::new("GET", "/work/s3"))?.successful()?.body)?)
    })
}

/// The Python of `GFS_PYTHON`, or of the environment into which this installs the wheel.
struct PythonSdk;

impl PythonSdk {
    fn command() -> Command {
        let beside = gfs_tests::programs_folder().unwrap().with_file_name("python/venv/bin/python");
        Command::new(std::env::var_os("GFS_PYTHON").map_or(beside, PathBuf::from))
    }
}

impl Prerequisite for PythonSdk {
    fn obstacle(&self) -> Option<String> {
        if std::env::var_os("GFS_PYTHON").is_none() {
            let installed =
                Command::new(gfs_tests::workspace().join("python/run")).arg("install").output().unwrap();
            assert!(installed.status.success(), "{installed:?}");
        }
        // Don't import the package: a broken one must fail the test.
        let probe = "import importlib.util, sys; sys.exit(not importlib.util.find_spec('gfs'))";
        let is_installed = Self::command().args(["-c", probe]).output().is_ok_and(|ran| ran.status.success());
        (!is_installed).then(|| "needs the Python SDK, which `python/run test` installs".to_owned())
    }
}

fn python(cluster: &Cluster, token: &Path) -> Round {
    let mut command = PythonSdk::command();
    command.args(["-c", PYTHON]).env("GFS_MASTERS", cluster.masters().join(",")).env("GFS_TOKEN_FILE", token);
    let mut program = KillOnDrop(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
    let mut answers = BufReader::new(program.0.stdout.take().unwrap());
    Box::new(move |text| {
        program.0.stdin.as_mut().unwrap().write_all(text.as_bytes())?;
        let mut read = String::new();
        answers.read_line(&mut read)?;
        Ok(read)
    })
}
