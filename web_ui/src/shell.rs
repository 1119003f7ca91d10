//! The web UI's only way to change a cluster: it hands a command line to the shell, which parses it and makes its calls.

use std::collections::BTreeMap;
use std::fmt;
use std::time::SystemTime;

use futures::future::BoxFuture;
use gfs_client::fs::{self, Attributes, EntryId, Version};
use gfs_proto::text::{escape_controls, shell_quote};
use tokio::io::AsyncRead;

/// The bit of a mode that gives new entries the group of their directory.
pub(crate) const SET_GID: u32 = 0o2000;
/// The bit of a mode that lets users delete only their own entries in a directory.
pub(crate) const STICKY: u32 = 0o1000;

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
    /// The rows of `gfs access who`. `buckets` is the directory of the buckets.
    fn readers<'a>(&'a self, buckets: &'a str, path: &'a str) -> BoxFuture<'a, Result<Readers, Failure>>;
    /// The mode that new directories in this bucket inherit. Only the bucket's own directory keeps it private.
    fn mode_to_pass_on<'a>(&'a self, bucket: &'a Attributes) -> BoxFuture<'a, Result<u32, Failure>>;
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

/// Who can read an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Readers {
    pub rows: Vec<Reader>,
    /// What the rows leave out, such as other names of the file.
    pub notes: Vec<String>,
}

/// A way to read an entry, in words.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reader {
    /// Such as `user`, `key` or `link`.
    pub kind: String,
    pub name: String,
    pub reason: String,
    /// Whether it needs neither a token nor a key.
    pub is_anonymous: bool,
    /// Whether it depends on the request, as with a condition in a policy.
    pub is_conditional: bool,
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
    /// For `mkdir` and `put`. Without it, the umask of this process decides.
    pub new_entry: Option<NewEntry>,
}

/// What a new entry has from its first moment. `None` leaves the choice to the masters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewEntry {
    pub mode: u32,
    pub owner: Option<u32>,
    pub group: Option<u32>,
    /// Whether gateways must know that it was closed by default, and may be published.
    pub is_private_bucket: bool,
}

impl NewEntry {
    pub(crate) const fn with_mode(mode: u32) -> Self {
        Self { mode, owner: None, group: None, is_private_bucket: false }
    }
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

    pub(crate) fn making(self, new_entry: Option<NewEntry>) -> Self {
        Self { new_entry, ..self }
    }

    /// `chown` without its path; `None` if it would change nothing.
    pub(crate) fn chown(owner: Option<u32>, group: Option<u32>) -> Option<Self> {
        let owner = owner.map(|uid| uid.to_string()).unwrap_or_default();
        let both = owner + &group.map(|gid| format!(":{gid}")).unwrap_or_default();
        (!both.is_empty()).then(|| Self::new("chown").operand(both))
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

/// As it has to be typed in bash. There, a new directory gets its mode from the umask, and the rest from further commands.
impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.words().into_iter().map(quote).collect::<Vec<_>>().join(" ");
        let (Some(new), "mkdir", [path]) = (self.new_entry, self.verb, &self.operands[..]) else {
            return f.write_str(&line);
        };
        match !new.mode & 0o777 {
            0o022 => f.write_str(&line)?,
            umask => write!(f, "(umask {umask:03o}; {line})")?,
        }
        let sticky = (new.mode & STICKY != 0).then(|| Self::new("chmod").operand("+t"));
        let mut further = Self::chown(new.owner, new.group).into_iter().chain(sticky);
        further.try_for_each(|command| write!(f, " && {}", command.operand(path)))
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
    /// `readable` says what the user can read without having been granted it.
    NewUser {
        token: String,
        readable: Option<String>,
    },
    Key {
        id: String,
        secret: String,
    },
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
    /// Whether it is also refused while the token of its user has expired.
    pub ends_with_user: bool,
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
    fn new_directory_is_shown_with_its_umask() {
        for (new, shown) in [
            (NewEntry::with_mode(0o755), "gfs mkdir /a"),
            (NewEntry::with_mode(0o2770), "(umask 007; gfs mkdir /a)"),
            (NewEntry::with_mode(0o1777), "(umask 000; gfs mkdir /a) && gfs chmod +t /a"),
            (
                NewEntry { group: Some(7), ..NewEntry::with_mode(0o750) },
                "(umask 027; gfs mkdir /a) && gfs chown :7 /a",
            ),
        ] {
            assert_eq!(CommandLine::new("mkdir").operand("/a").making(Some(new)).to_string(), shown);
        }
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
