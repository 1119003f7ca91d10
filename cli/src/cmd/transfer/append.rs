//! `gfs append`

use std::pin::Pin;

use anyhow::{Context, Result};
use gfs_client::fs::{Cause, Error, File, Gfs};
use gfs_client::record::HEAD_BYTES;
use gfs_proto::text::shell_quote;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use crate::args::{Append, Durability, Split};
use crate::connection::session::Session;
use crate::exit::{self, error_with_advice, failed_with};
use crate::files::remote_path::normalize_path;
use crate::files::umask::{FILE_MODE, NewModes};
use crate::output::results::FileResult;

pub(crate) async fn run(session: &Session, args: &Append) -> Result<()> {
    let file = append_input(session, args).await?;
    if args.durability == Durability::Synced {
        // The appends have synced the data. `flush` tells the masters the new length, so that `ls -l` is exact at once.
        file.flush().await?;
    }
    Ok(())
}

async fn append_input(session: &Session, args: &Append) -> Result<File> {
    let is_stdin = args.record.as_os_str() == "-";
    let name = if is_stdin { "standard input".to_owned() } else { args.record.display().to_string() };
    let source: Pin<Box<dyn AsyncRead + Send>> = if is_stdin {
        Box::pin(tokio::io::stdin())
    } else {
        Box::pin(tokio::fs::File::open(&args.record).await.with_context(|| name.clone())?)
    };
    let path = &*normalize_path(&args.path);
    let limit = session.fs.chunk_bytes().record_bytes_max();
    let framed_limit = limit.saturating_sub(u32::try_from(HEAD_BYTES)?);
    match args.records {
        None => {
            let record = read_whole_record(source, limit).await.with_context(|| name.clone())?;
            let bytes = record.len();
            // Check this before the file is created, so that no empty file is left behind.
            if bytes == 0 {
                return Err(exit::usage_error(format!("{name} is empty: nothing to append")));
            }
            let mut target = AppendTarget::open_or_create(&session.fs, path).await?;
            let appended = target.file.append_padded(record).await;
            let offset = target.warn_if_left_empty(appended)?;
            session.print(&FileResult::Appended { path, offset, bytes }, || offset.to_string())?;
            Ok(target.file)
        }
        Some(Split::Whole) => {
            let payload = read_whole_record(source, framed_limit).await.with_context(|| name.clone())?;
            let mut target = AppendTarget::open_or_create(&session.fs, path).await?;
            append_record(session, &mut target, &payload).await?;
            Ok(target.file)
        }
        Some(Split::Lines) => {
            let mut source = BufReader::new(source);
            let mut target = AppendTarget::open_or_create(&session.fs, path).await?;
            // Append one line at a time, to keep the lines in order.
            while let Some(line) = next_line(&mut source, framed_limit).await.with_context(|| name.clone())? {
                append_record(session, &mut target, &line).await?;
            }
            Ok(target.file)
        }
    }
}

async fn append_record(session: &Session, target: &mut AppendTarget, payload: &[u8]) -> Result<()> {
    let appended = target.file.append_record(payload).await;
    let (id, offset) = target.warn_if_left_empty(appended)?;
    let value = FileResult::RecordAppended {
        path: target.file.path(),
        offset,
        id: id.to_string(),
        bytes: payload.len(),
    };
    session.print(&value, || offset.to_string())
}

/// Reads the next line without its newline, up to the size limit of a record.
async fn next_line(source: &mut (impl AsyncBufRead + Unpin), limit: u32) -> Result<Option<Vec<u8>>> {
    let limit = u64::from(limit);
    let mut line = Vec::new();
    // One byte more, for the newline.
    let size = source.take(limit + 1).read_until(b'\n', &mut line).await? as u64;
    if line.last() == Some(&b'\n') {
        line.pop();
    } else if size > limit {
        return Err(too_large_error("a line of the input", size, limit));
    }
    Ok((size > 0).then_some(line))
}

/// Reads the whole input, up to the size limit of a record.
async fn read_whole_record(source: impl AsyncRead + Unpin, limit: u32) -> Result<Vec<u8>> {
    let limit = u64::from(limit);
    let mut record = Vec::new();
    source.take(limit + 1).read_to_end(&mut record).await?;
    let size = record.len() as u64;
    if size > limit {
        return Err(too_large_error("the record", size, limit));
    }
    Ok(record)
}

fn too_large_error(what: &str, size: u64, limit: u64) -> anyhow::Error {
    let error = Cause::TooLarge { what: what.into(), size, limit };
    error_with_advice(exit::USAGE, error, "split the input, or store it as a file with `gfs put`")
}

struct AppendTarget {
    file: File,
    /// Whether this command created the file and has not appended to it yet.
    is_new: bool,
}

impl AppendTarget {
    async fn open_or_create(fs: &Gfs, path: &str) -> Result<Self, Error> {
        let (file, is_new) = match fs.open(path).await {
            Err(error) if failed_with!(error, NotFound) => {
                match fs.create(path).changes(NewModes::new(fs).for_file(FILE_MODE).await?).await {
                    // Another client created it in the meantime.
                    Err(error) if failed_with!(error, AlreadyExists) => (fs.open(path).await?, false),
                    created => (created?, true),
                }
            }
            opened => (opened?, false),
        };
        Ok(Self { file, is_new })
    }

    /// If the first append fails, tells the user that the new file stays. The file is not removed, because
    /// another client may be appending to it.
    fn warn_if_left_empty<T>(&mut self, appended: Result<T, Error>) -> Result<T, Error> {
        if std::mem::take(&mut self.is_new) && appended.is_err() {
            let path = self.file.path();
            let word = shell_quote(path);
            exit::print_to_stderr(&format!(
                "gfs: {path} was created, and may be empty now; `gfs rm {word}` removes it"
            ));
        }
        appended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_above_the_size_limit_are_refused() {
        let mut source = &b"one\n\nthree\r\nlast"[..];
        let mut lines = Vec::new();
        while let Some(line) = next_line(&mut source, 6).await.unwrap() {
            lines.push(line);
        }
        assert_eq!(lines, [&b"one"[..], b"", b"three\r", b"last"]);
        let error = next_line(&mut &b"1234567\n"[..], 6).await.unwrap_err();
        assert!(error.to_string().contains("line"), "{error}");
        assert!(exit::advice_for(&error).unwrap().contains("split"));
        assert_eq!(next_line(&mut &b"123456\n"[..], 6).await.unwrap().unwrap(), b"123456");
    }
}
