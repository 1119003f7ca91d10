//! The access file: a description as TOML (docs/run/access-file.md).
//!
//! May use: `description`.

mod parse;
mod render;
mod table;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};

pub(crate) use self::render::{Secrets, render};
use self::table::{Lines, Mistake};
use super::description::{Description, Subject};
use crate::config::toml_file::decode_utf8_or_utf16;
use crate::exit::usage_error;

/// Room for tens of thousands of users, keys and buckets. The whole file is kept in memory.
pub(crate) const FILE_BYTES_MAX: usize = 16 << 20;
/// An error lists no more mistakes, so that a wrong file does not fill the terminal.
const MISTAKES_MAX: usize = 50;

/// The names of the switches of a public access block, in the order of their fields.
const BLOCK_SWITCHES: [&str; 4] =
    ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];

/// A file that has no mistake in itself. Secrets and policies that it names have been read.
#[derive(Debug)]
pub(crate) struct AccessFile {
    pub(crate) description: Description,
    name: String,
    lines: BTreeMap<Subject, Lines>,
}

/// `None` if there is more. Stops reading at the limit, because a device or a pipe may never end.
fn read_at_most(source: impl Read, bytes_max: usize) -> std::io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    source.take(bytes_max as u64 + 1).read_to_end(&mut bytes)?;
    Ok(Some(bytes).filter(|bytes| bytes.len() <= bytes_max))
}

impl AccessFile {
    /// The path `-` means the standard input. `root` is the directory of the buckets.
    pub(crate) fn read(path: &Path, root: &str) -> Result<Self> {
        let (name, bytes) = if path == Path::new("-") {
            ("the standard input".to_owned(), read_at_most(std::io::stdin().lock(), FILE_BYTES_MAX))
        } else {
            (path.display().to_string(), File::open(path).and_then(|file| read_at_most(file, FILE_BYTES_MAX)))
        };
        let bytes = bytes.with_context(|| format!("can't read {name}"))?.ok_or_else(|| {
            usage_error(format!(
                "{name} has more than {} MiB: split it into several files",
                FILE_BYTES_MAX >> 20
            ))
        })?;
        let beside = path.parent().filter(|above| !above.as_os_str().is_empty()).unwrap_or(Path::new("."));
        Self::parse(name, &bytes, root, Some(beside))
    }

    /// `beside` is the directory of the files that the text names. Without it, no file or variable is read.
    pub(crate) fn parse(name: String, bytes: &[u8], root: &str, beside: Option<&Path>) -> Result<Self> {
        let text = decode_utf8_or_utf16(bytes).map_err(|what| usage_error(format!("{name}: {what}")))?;
        match parse::parse(&text.replace("\r\n", "\n"), root, beside) {
            Ok(parsed) => Ok(Self { description: parsed.description, name, lines: parsed.lines }),
            Err(mistakes) => Err(refusal(&name, mistakes)),
        }
    }

    /// An error that names the line of each setting. An empty name stands for the whole entry.
    pub(super) fn refuse(
        &self,
        wrong: impl Iterator<Item = (Subject, &'static str, String)>,
    ) -> anyhow::Error {
        let mistakes = wrong.map(|(subject, setting, text)| Mistake {
            line: self.lines.get(&subject).map_or(1, |lines| lines.of(setting)),
            text: format!("{subject}: {text}"),
        });
        refusal(&self.name, mistakes.collect())
    }
}

fn refusal(name: &str, mut mistakes: Vec<Mistake>) -> anyhow::Error {
    mistakes.sort_by_key(|mistake| mistake.line);
    let mut lines = vec![format!("{name} can't be applied, and nothing was changed:")];
    lines.extend(
        mistakes.iter().take(MISTAKES_MAX).map(|Mistake { line, text }| format!("line {line}: {text}")),
    );
    if mistakes.len() > MISTAKES_MAX {
        lines.push(format!("and {} more", mistakes.len() - MISTAKES_MAX));
    }
    usage_error(lines.join("\n"))
}
