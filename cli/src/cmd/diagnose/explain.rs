//! `gfs explain`: asks the leader about every chunk of a file or tree.

mod summary;

use anyhow::Result;
use futures::StreamExt;
use gfs_client::fs::{Admin, Attributes, ErrorKind, Explanation, Kind};
use gfs_proto::text::{count_of, escape_controls, show_bytes, show_count};

use crate::args::Explain;
use crate::connection::session::Session;
use crate::files::patterns::{PathUse, expand_to_one_path};
use crate::output::{print_json, print_line};
use summary::Summary;

/// Maximum number of files that are explained for a directory: each takes a call to the leader.
const FILES_MAX: u64 = 10_000;
const FILES_AT_A_TIME: usize = 16;
/// Without `--all`, this many chunks are listed one by one.
const CHUNKS_LISTED: u32 = 10;

/// What is known so far.
struct Progress<'a> {
    session: &'a Session,
    /// Whether every chunk is listed.
    lists_all: bool,
    summary: Summary,
}

pub(crate) async fn run(session: &Session, args: &Explain) -> Result<()> {
    let path = &*expand_to_one_path(&session.fs, &args.path, PathUse::Look).await?;
    let entry = session.fs.attributes(path).await?;
    let mut progress = Progress { session, lists_all: args.all, summary: Summary::default() };
    if entry.is_directory() {
        progress.explain_directory(path).await?;
    } else if entry.is_file() {
        let first = session.fs.admin().explain(entry.id, 0).await.map_err(|error| error.named(path))?;
        let length = entry.length.map(|length| format!("{} in ", show_bytes(length))).unwrap_or_default();
        progress.say(&format!("{path}: {length}{}", count_of(first.chunk_count.into(), "chunk")))?;
        progress.explain_file(path, &entry, first, None).await?;
    } else {
        progress.say(&format!("{path}: not a regular file, so only the masters store it"))?;
    }
    session.print(&summary::SummaryJson::new(&progress.summary), || progress.summary.to_text(args.all))
}

impl Progress<'_> {
    /// Prints a line that only people need.
    fn say(&self, line: &str) -> Result<()> {
        if self.session.json { Ok(()) } else { print_line(&escape_controls(line)) }
    }

    /// Goes through the pages of a file from the first on. `label` names the file among others.
    async fn explain_file(
        &mut self,
        path: &str,
        file: &Attributes,
        mut page: Explanation,
        label: Option<&str>,
    ) -> Result<()> {
        self.summary.files += 1;
        let (prefix, chunk_count) =
            (label.map(|path| format!("{path} ")).unwrap_or_default(), page.chunk_count);
        while let Some(next) = page.chunks.last().map(|last| last.index + 1) {
            self.summary.add_page(&page, &prefix);
            for chunk in &page.chunks {
                if self.session.json && (self.lists_all || label.is_none() || !chunk.problem.is_empty()) {
                    print_json(&summary::ChunkJson::new(path, chunk))?;
                } else if self.lists_all || (label.is_none() && chunk.index < CHUNKS_LISTED) {
                    self.say(&format!(
                        "  {prefix}#{} c{}: {}",
                        chunk.index,
                        chunk.handle,
                        summary::describe_replicas(chunk)
                    ))?;
                }
            }
            if next >= chunk_count.min(page.chunk_count) {
                break;
            }
            page = self.session.fs.admin().explain(file.id, next).await.map_err(|error| error.named(path))?;
        }
        if !self.lists_all && label.is_none() && chunk_count > CHUNKS_LISTED {
            self.say(&format!(
                "  and {} more, which --all lists",
                show_count((chunk_count - CHUNKS_LISTED).into())
            ))?;
        }
        Ok(())
    }

    async fn explain_directory(&mut self, path: &str) -> Result<()> {
        let admin: &Admin = &self.session.fs.admin();
        let files = self.session.fs.find(path).kind(Kind::File).report_closed().stream();
        let first_page = |found: gfs_client::fs::Result<gfs_client::fs::Found>| async move {
            let found = found?;
            let page = if found.closed { None } else { Some(admin.explain(found.attributes.id, 0).await) };
            anyhow::Ok((found, page))
        };
        let mut pages = files.map(first_page).buffered(FILES_AT_A_TIME);
        while let Some(next) = pages.next().await {
            if self.summary.files + self.summary.refused >= FILES_MAX {
                self.summary.is_cut_short = true;
                break;
            }
            match next? {
                (found, Some(Ok(page))) => {
                    let file = format!("{}{}", path.trim_end_matches('/'), found.path);
                    self.explain_file(&file, &found.attributes, page, Some(&file)).await?;
                }
                // The file was removed meanwhile.
                (_, Some(Err(error))) if error.kind() == ErrorKind::NotFound => {}
                (_, Some(Err(error))) if error.kind() != ErrorKind::PermissionDenied => {
                    return Err(error.into());
                }
                (_, Some(Err(_)) | None) => self.summary.refused += 1,
            }
        }
        let Summary { files, chunks, .. } = self.summary;
        self.say(&format!(
            "{path}: a directory with {} in {}",
            count_of(chunks, "chunk"),
            count_of(files, "file")
        ))
    }
}
