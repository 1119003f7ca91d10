//! `gfs cat`

use std::io::{Read, Write};

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gfs_client::Server;
use gfs_client::fs::{Admin, Cause, File, Gfs, VersionId, VersionRule};
use gfs_client::record::Record;
use gfs_proto::time::UnixMs;

use crate::args::Cat;
use crate::cmd::namespace::trash;
use crate::connection::reachability::servers_probe;
use crate::connection::session::Session;
use crate::copy::padding::ChunkEnds;
use crate::exit::print_to_stderr;
use crate::files::for_each_path::for_each_path;
use crate::files::patterns::{PathUse, expand_patterns, literal_paths};
use crate::output::json::json_structs;
use crate::output::print_json;

/// Bytes to read from a replica at a time.
const PIECE_BYTES: u32 = 1 << 20;

pub(crate) async fn run(session: &Session, args: &Cat) -> Result<()> {
    let fs = &session.fs;
    let paths = match args.trash || args.id.is_some() {
        // Patterns match only existing files, so the paths of deleted files are taken as typed.
        true => literal_paths(&args.paths),
        false => expand_patterns(fs, &args.paths, PathUse::Look).await?,
    };
    for_each_path(paths, servers_probe(fs), async |path| {
        let (file, length) = match args.trash {
            true => (trash::open_deleted_file(session, path, args.id).await?, None),
            false if args.id.is_some() => (open_version(fs, path, args.id).await?, None),
            false if args.records || args.replica.is_some() => (fs.open(path).await?, None),
            false => fs.open_to_read(path).await.map(|(file, seen)| (file, seen.length))?,
        };
        if args.records {
            print_records(session, &file, args.from).await
        } else if let Some(server) = &args.replica {
            print_from_one_server(&fs.admin(), &file, server).await
        } else {
            print_without_padding(&fs.admin(), &file, length).await
        }
    })
    .await
}

async fn open_version(fs: &Gfs, path: &str, id: Option<VersionId>) -> Result<File> {
    let rule = VersionRule::IsMarker;
    let is_marker = || Cause::Versions { what: path.to_owned(), rule, until: UnixMs::default() };
    let file = fs.file_version(path, id).await?.file.ok_or_else(is_marker)?;
    Ok(fs.open(file.id).await?)
}

/// Prints a file without the space that appended records leave unused at the end of a chunk.
async fn print_without_padding(admin: &Admin, file: &File, length: Option<u64>) -> Result<()> {
    let chunk_bytes = u64::from(file.chunk_bytes().raw());
    let length = match length {
        Some(length) => length,
        None => file.len().await?,
    };
    let mut reader = file.reader_within(0..length);
    let last = length.saturating_sub(1) / chunk_bytes;
    let mut ends = ChunkEnds::new(admin.clone(), file);
    loop {
        // A piece never spans two chunks.
        let start = reader.position();
        let Some(piece) = reader.next().await? else { break };
        let mut length = piece.len();
        // Padding reads as zeros, so ask where the chunk's content ends only if this piece ends with a zero.
        if start / chunk_bytes < last && piece.last() == Some(&0) {
            let end = ends.around(start).await?;
            if end.is_padded {
                length = length.min(usize::try_from(end.offset.saturating_sub(start)).unwrap_or(length));
            }
        }
        std::io::stdout().lock().write_all(&piece[..length])?;
    }
    Ok(std::io::stdout().lock().flush()?)
}

async fn print_from_one_server(admin: &Admin, file: &File, wanted: &str) -> Result<()> {
    let chunk_bytes = u64::from(file.chunk_bytes().raw());
    let mut written = 0;
    for chunk in admin.chunks(file).await? {
        let named = |server: &&Server| {
            let id = server.id;
            [id.to_string(), id.raw().to_string(), server.address.clone()]
                .iter()
                .any(|name| name.eq_ignore_ascii_case(wanted))
        };
        let Some(server) = chunk.replicas.iter().find(named) else {
            let what = format!("a live replica of chunk {} on {wanted}", chunk.index);
            return Err(Cause::NotFound { what }.into());
        };
        let start = u64::from(chunk.index.raw()) * chunk_bytes;
        let mut offset = 0;
        loop {
            let reply = admin.read_replica(&chunk, server, offset, PIECE_BYTES).await?;
            if reply.bytes.is_empty() {
                break;
            }
            // Print zeros for the unused space at the end of the previous chunk.
            let gap = start.saturating_sub(written);
            let mut out = std::io::stdout().lock();
            std::io::copy(&mut std::io::repeat(0).take(gap), &mut out)?;
            out.write_all(&reply.bytes)?;
            written += gap + reply.bytes.len() as u64;
            offset = offset.saturating_add(u32::try_from(reply.bytes.len())?);
            if offset >= reply.committed_length {
                break;
            }
        }
    }
    std::io::stdout().lock().flush()?;
    Ok(())
}

/// Prints the payload of each record on a line of its own.
async fn print_records(session: &Session, file: &File, from: u64) -> Result<()> {
    let mut reader = file.record_reader(from);
    while let Some(record) = reader.next().await? {
        if session.json {
            print_json(&RecordJson::new(&record, std::str::from_utf8(&record.payload).ok()))?;
        } else {
            let mut out = std::io::stdout().lock();
            out.write_all(&record.payload)?;
            out.write_all(b"\n")?;
        }
    }
    let damaged = reader.damaged_bytes();
    if damaged > 0 {
        print_to_stderr(&format!("gfs: {}: skipped {damaged} bytes that are not records", file.path()));
    }
    Ok(())
}

json_structs! {
    /// A record as JSON. Its payload is text if it is UTF-8, else base64.
    struct RecordJson<'a> from (record: &Record, payload: Option<&'a str>) {
        position: u64 = record.position,
        next: u64 = record.next,
        id: String = record.id.to_string(),
        #[serde(skip_serializing_if = "Option::is_none")]
        payload: Option<&'a str> = payload,
        #[serde(skip_serializing_if = "Option::is_none")]
        payload_base64: Option<String> = payload.is_none().then(|| STANDARD.encode(&record.payload)),
    }
}
