//! The web UI's only way to change a cluster: it hands a command line to the shell, which parses it and makes its calls.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use futures::future::BoxFuture;
use gfs_client::fs::{self, Attributes, EntryId, Version};
use gfs_proto::text::{escape_controls, shell_quote};
use tokio::io::AsyncRead;

/// The data of an upload.
pub type Content = Box<dyn AsyncRead + Unpin + Send>;

/// The commands of the program `gfs`, and what else only the program knows.
pub trait Shell: Send + Sync {
    /// Makes the calls of a command. Paths are no patterns here. `content` replaces the local file of `put`.
    fn run(&self, command: CommandLine, content: Option<Content>) -> BoxFuture<'_, Result<Outcome, Failure>>;
    /// Up to `count` keys for S3, after skipping `skipped`.
    fn keys(&self, skipped: usize, count: usize) -> BoxFuture<'_, Result<Vec<ListedKey>, Failure>>;
    /// The settings of the bucket with this directory. Only for administrators and gateways.
    fn bucket<'a>(&'a self, directory: &'a Attributes) -> BoxFuture<'a, Result<BucketSettings, Failure>>;
    fn is_bucket_name(&self, name: &str) -> bool;
    /// Fails if the user has logged in with a key that does not reach this path. The masters know only tokens.
    fn check_reach<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<(), Failure>>;
    fn object_metadata<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<ObjectMetadata, Failure>>;
    /// The rows of `gfs slow`.
    fn slow_requests(&self) -> BoxFuture<'_, Result<Vec<SlowRequest>, Failure>>;
    /// The output of `gfs trace`.
    fn explain_trace<'a>(&'a self, trace_id: &'a str) -> BoxFuture<'a, Result<String, Failure>>;
    /// Names the masters that are missing for a quorum.
    fn quorum_advice(&self) -> BoxFuture<'_, Option<String>>;
}

/// What S3 clients see of a file beside its content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectMetadata {
    pub content_type: String,
    pub tags: BTreeMap<String, String>,
}

/// A slow or failed operation, in words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlowRequest {
    pub trace_id: String,
    pub began: String,
    pub took: String,
    pub operation: String,
    pub by: String,
    pub cause: String,
}

/// A command of `gfs`, and what it must find.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CommandLine {
    verb: &'static str,
    flags: Vec<String>,
    operands: Vec<String>,
    pub expected: Option<Expected>,
}

/// The entry that the user has seen. A command that finds another one fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expected {
    Id(EntryId),
    Version(Version),
}

impl CommandLine {
    pub(crate) fn new(verb: &'static str) -> Self {
        Self { verb, ..Self::default() }
    }

    pub(crate) fn operand(mut self, operand: impl Into<String>) -> Self {
        self.operands.push(operand.into());
        self
    }

    pub(crate) fn flag_if(mut self, is_given: bool, flag: &str) -> Self {
        self.flags.extend(is_given.then(|| flag.to_owned()));
        self
    }

    /// Adds a flag with a value, unless the value is empty. Both are one word, so that no value can be taken for a flag.
    pub(crate) fn option(self, flag: &str, value: &str) -> Self {
        self.flag_if(!value.is_empty(), &format!("{flag}={value}"))
    }

    pub(crate) fn expecting(self, expected: Option<Expected>) -> Self {
        Self { expected, ..self }
    }

    /// The words of the command, from `gfs` on.
    pub fn words(&self) -> Vec<&str> {
        let flags = self.flags.iter().map(String::as_str);
        let operands = self.operands.iter().map(String::as_str);
        let start = ["gfs"].into_iter().chain(self.verb.split(' '));
        if self.operands.iter().any(|operand| operand.starts_with('-')) {
            start.chain(flags).chain(["--"]).chain(operands).collect()
        } else {
            start.chain(operands).chain(flags).collect()
        }
    }
}

/// As it has to be typed in bash.
impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words().into_iter().map(quote).collect::<Vec<_>>().join(" "))
    }
}

/// Quotes a word. Control characters get escapes that bash reads, so that the command is safe to show and right to paste.
pub(crate) fn quote(word: &str) -> String {
    if escape_controls(word) == word {
        return shell_quote(word);
    }
    let escape = |letter: char| match letter.to_string() {
        text if letter == '\\' || letter == '\'' => format!("\\{text}"),
        text if escape_controls(&text) == text => text,
        _ => format!("\\u{:04x}", u32::from(letter)),
    };
    format!("$'{}'", word.chars().map(escape).collect::<String>())
}

/// What a command returns. It has no `Debug`, because it holds secrets.
pub enum Outcome {
    Done,
    ShareLink(String),
    Token(String),
    Key { id: String, secret: String },
}

/// Why a screen can't be shown, or an action has failed.
#[derive(Clone, PartialEq, Eq, Debug, Default, thiserror::Error)]
#[error("{text}")]
pub struct Failure {
    pub text: String,
    pub may_have_happened: bool,
}

impl Failure {
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), may_have_happened: false }
    }
}

impl From<fs::Error> for Failure {
    fn from(error: fs::Error) -> Self {
        Self { text: error.to_string(), may_have_happened: error.may_have_happened() }
    }
}

/// A key for S3, without its secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedKey {
    pub id: String,
    /// The paths that it may only read.
    pub reads: Vec<String>,
    /// The paths that it may read and write.
    pub writes: Vec<String>,
    /// The paths whose buckets it also manages.
    pub manages: Vec<String>,
    /// Whether it has a policy in place of paths.
    pub has_policy: bool,
    pub user: Option<String>,
    pub created: SystemTime,
    pub expires: Option<SystemTime>,
}

/// What gateways know of a bucket.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BucketSettings {
    /// `off`, `read` or `custom`.
    pub public: String,
    /// The days of the rule that `gfs set BUCKET expire=..` sets.
    pub expire_days: Option<u32>,
    pub rules: Vec<LifecycleRule>,
    pub runs: Vec<LifecycleRun>,
}

impl Default for BucketSettings {
    fn default() -> Self {
        Self { public: "off".to_owned(), expire_days: None, rules: Vec::new(), runs: Vec::new() }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LifecycleRule {
    pub id: String,
    pub text: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LifecycleRun {
    pub began_ms: u64,
    pub has_ended: bool,
    /// What it has removed, in words.
    pub removed: String,
    pub problem: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typed_text_never_becomes_a_flag() {
        let add =
            CommandLine::new("user add").operand("--admin").option("--uid", "--root").option("--gid", "");
        assert_eq!(add.words(), ["gfs", "user", "add", "--uid=--root", "--", "--admin"]);
    }

    #[test]
    fn shown_command_gives_bash_the_same_words() {
        for name in ["/a b", "/it's $HOME", "/\u{202e}fdp.exe", "/a\n'\\b1"] {
            let shown = CommandLine::new("rm").operand(name).to_string();
            assert_eq!(escape_controls(&shown), shown);
            let script = format!("gfs() {{ printf %s \"$2\"; }}; {shown}");
            let bash =
                std::process::Command::new("bash").env("LC_ALL", "C.UTF-8").args(["-c", &script]).output();
            assert_eq!(String::from_utf8(bash.unwrap().stdout).unwrap(), name);
        }
    }
}
