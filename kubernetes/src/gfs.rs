//! Runs the program `gfs` with `--json`, within a time limit.
//!
//! What a command prints may be a secret, so only its standard error reaches errors and logs.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

/// Twice the time for which `gfs` waits by default, which outlasts an election.
const TIME_LIMIT: Duration = Duration::from_secs(60);
/// Enough for a list of 100,000 entries.
const OUTPUT_BYTES_MAX: u64 = 64 << 20;
/// The error and its advice are the last lines, and must fit into an Event.
const MESSAGE_CHARACTERS_MAX: usize = 600;

/// The exit codes that `gfs --help` lists.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exit {
    Usage,
    NotFound,
    Exists,
    Unavailable,
    Corruption,
    Denied,
    Other,
}

impl Exit {
    /// `None` for a success. A process that was killed has no code.
    fn of_code(code: Option<i32>) -> Option<Self> {
        Some(match code {
            Some(0) => return None,
            Some(2) => Self::Usage,
            Some(3) => Self::NotFound,
            Some(4) => Self::Exists,
            Some(5) => Self::Unavailable,
            Some(6) => Self::Corruption,
            Some(7) => Self::Denied,
            Some(_) | None => Self::Other,
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum GfsError {
    #[error("can't run `{command}`: {source}")]
    NotRun { command: String, source: io::Error },
    /// The command was killed. Its change may have happened.
    #[error("`{command}` did not finish within {} s", limit.as_secs())]
    TimedOut { command: String, limit: Duration },
    #[error("`{command}` has failed: {message}")]
    Failed { command: String, exit: Exit, message: String },
    #[error("`{command}` has not printed the expected JSON: run gfs and gfs-kube from the same image")]
    NotUnderstood { command: String },
}

impl GfsError {
    pub(crate) fn exit(&self) -> Option<Exit> {
        if let Self::Failed { exit, .. } = self { Some(*exit) } else { None }
    }
}

pub(crate) trait IfFound<T> {
    /// Turns the exit code "not found" into `None`.
    fn if_found(self) -> Result<Option<T>, GfsError>;
}

impl<T> IfFound<T> for Result<T, GfsError> {
    fn if_found(self) -> Result<Option<T>, GfsError> {
        self.map(Some)
            .or_else(|error| if error.exit() == Some(Exit::NotFound) { Ok(None) } else { Err(error) })
    }
}

/// What a command has printed, and how it has ended.
pub(crate) struct Output {
    /// `None` for a success.
    pub(crate) exit: Option<Exit>,
    pub(crate) printed: Vec<u8>,
    command: String,
    message: String,
}

impl Output {
    /// Fails unless the command has succeeded.
    pub(crate) fn checked(self) -> Result<Self, GfsError> {
        self.failure().map_or(Ok(self), Err)
    }

    /// The last line. If a command that failed has printed none, the error is its failure.
    pub(crate) fn one<T: DeserializeOwned>(&self) -> Result<T, GfsError> {
        self.parse(self.lines().next_back().unwrap_or_default())
    }

    pub(crate) fn all<T: DeserializeOwned>(&self) -> Result<Vec<T>, GfsError> {
        self.lines().map(|line| self.parse(line)).collect()
    }

    fn lines(&self) -> impl DoubleEndedIterator<Item = &[u8]> {
        self.printed.split(|byte| *byte == b'\n').filter(|line| !line.is_empty())
    }

    fn parse<T: DeserializeOwned>(&self, line: &[u8]) -> Result<T, GfsError> {
        // The parser's error is dropped, because it quotes values.
        serde_json::from_slice(line).map_err(|_| {
            self.failure().unwrap_or_else(|| GfsError::NotUnderstood { command: self.command.clone() })
        })
    }

    fn failure(&self) -> Option<GfsError> {
        self.exit.map(|exit| GfsError::Failed {
            command: self.command.clone(),
            exit,
            message: self.message.clone(),
        })
    }
}

/// The program, and the settings of its commands. Those that are not set come from the environment.
#[derive(Clone, Debug)]
pub(crate) struct Gfs {
    program: PathBuf,
    token_file: Option<PathBuf>,
    time_limit: Duration,
}

impl Gfs {
    pub(crate) fn new(program: PathBuf) -> Self {
        Self { program, token_file: None, time_limit: TIME_LIMIT }
    }

    pub(crate) fn with_token_file(&self, file: &Path) -> Self {
        Self { token_file: Some(file.to_owned()), ..self.clone() }
    }

    /// A command gives up by itself after half of this time without progress, and is killed at its end.
    pub(crate) fn with_time_limit(&self, time_limit: Duration) -> Self {
        Self { time_limit, ..self.clone() }
    }

    pub(crate) async fn run(&self, words: &[&str]) -> Result<(), GfsError> {
        self.output(words).await?.checked().map(drop)
    }

    pub(crate) async fn one<T: DeserializeOwned>(&self, words: &[&str]) -> Result<T, GfsError> {
        self.output(words).await?.checked()?.one()
    }

    pub(crate) async fn all<T: DeserializeOwned>(&self, words: &[&str]) -> Result<Vec<T>, GfsError> {
        self.output(words).await?.checked()?.all()
    }

    /// For commands that answer with their exit code, too.
    pub(crate) async fn output(&self, words: &[&str]) -> Result<Output, GfsError> {
        self.output_with_input(words, &[]).await
    }

    pub(crate) async fn output_with_input(&self, words: &[&str], input: &[u8]) -> Result<Output, GfsError> {
        let command = format!("gfs {}", words.join(" "));
        tracing::debug!(command, "running");
        match tokio::time::timeout(self.time_limit, self.execute(words, input, command.clone())).await {
            Ok(Ok(output)) => Ok(output),
            Ok(Err(source)) => Err(GfsError::NotRun { command, source }),
            Err(_) => Err(GfsError::TimedOut { command, limit: self.time_limit }),
        }
    }

    async fn execute(&self, words: &[&str], input: &[u8], command: String) -> io::Result<Output> {
        let mut child = Command::new(&self.program)
            .args(["--json", "--timeout", &format!("{}ms", self.time_limit.as_millis() / 2)])
            .args(words)
            .envs(self.token_file.iter().map(|file| ("GFS_TOKEN_FILE", file)))
            .env_remove("RUST_LOG")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let feed = async {
            if let Some(mut stdin) = stdin {
                // A command that doesn't read its input says why.
                drop(stdin.write_all(input).await);
            }
            Ok(())
        };
        let ((), printed, errors) = tokio::try_join!(feed, read_limited(stdout), read_limited(stderr))?;
        let status = child.wait().await?;
        let message = if errors.is_empty() { status.to_string() } else { end_on_one_line(&errors) };
        Ok(Output { exit: Exit::of_code(status.code()), printed, command, message })
    }
}

async fn read_limited(pipe: Option<impl AsyncRead + Unpin>) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe
        && pipe.take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await? as u64 == OUTPUT_BYTES_MAX
    {
        return Err(io::Error::other(format!("it prints more than {} MiB", OUTPUT_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

fn end_on_one_line(errors: &[u8]) -> String {
    let text = String::from_utf8_lossy(errors);
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let line = lines.join("; ");
    line.chars().skip(line.chars().count().saturating_sub(MESSAGE_CHARACTERS_MAX)).collect()
}

#[cfg(test)]
pub(crate) mod testing {
    use super::*;

    /// A `gfs` that is this shell script. Its arguments are the words of the command.
    pub(crate) fn scripted(directory: &Path, script: &str) -> Gfs {
        let (source, program) = (directory.join("gfs.sh"), directory.join("gfs"));
        std::fs::write(&source, format!("#!/bin/sh\nshift 3\n{script}\n")).unwrap();
        // Another process writes the program: it couldn't run while a child of another test has it open.
        assert!(std::process::Command::new("install").args([&source, &program]).status().unwrap().success());
        Gfs::new(program)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::testing::scripted;
    use super::*;

    #[tokio::test]
    async fn lines_are_parsed_and_settings_arrive() {
        let directory = tempfile::tempdir().unwrap();
        let gfs = scripted(directory.path(), r#"printf '"%s"\n' "$2" "$GFS_TOKEN_FILE""#);
        let gfs = gfs.with_token_file(Path::new("/t"));
        assert_eq!(gfs.all::<String>(&["ls", "/a b"]).await.unwrap(), ["/a b", "/t"]);
        assert_eq!(gfs.one::<String>(&["ls"]).await.unwrap(), "/t");
    }

    #[tokio::test]
    async fn input_reaches_the_command() {
        let directory = tempfile::tempdir().unwrap();
        let input = vec![7; 1 << 20];
        let output = scripted(directory.path(), "cat").output_with_input(&["put"], &input).await.unwrap();
        assert!(output.printed == input);
    }

    #[tokio::test]
    async fn failure_has_the_exit_code_and_the_message() {
        let directory = tempfile::tempdir().unwrap();
        let gfs =
            scripted(directory.path(), r#"echo '{"ok": false}'; printf 'no file\n  try ls\n' >&2; exit 3"#);
        let error = gfs.run(&["stat", "/a"]).await.unwrap_err();
        assert_eq!(error.to_string(), "`gfs stat /a` has failed: no file; try ls");
        assert!(gfs.run(&["stat"]).await.if_found().unwrap().is_none());
        assert_eq!(gfs.output(&["stat"]).await.unwrap().one::<Value>().unwrap(), json!({"ok": false}));
    }

    #[tokio::test]
    async fn what_a_command_prints_is_in_no_error() {
        let directory = tempfile::tempdir().unwrap();
        let error =
            scripted(directory.path(), r#"echo '"hidden"'"#).one::<u32>(&["invite"]).await.unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hidden"), "{error:?}");
    }

    #[tokio::test]
    async fn command_that_hangs_is_given_up() {
        let directory = tempfile::tempdir().unwrap();
        let gfs = scripted(directory.path(), "exec sleep 60").with_time_limit(Duration::from_millis(100));
        assert!(matches!(gfs.run(&["ls"]).await, Err(GfsError::TimedOut { .. })));
    }
}
