//! Files that are open to read, and the locations of their chunks.

use bytes::Bytes;
use futures::future::join_all;
use gfs_client::fs::{ChunkLocation, File, Gfs, SeekableReader};
use tokio::sync::Mutex;

use crate::failure::Result;
use crate::handles::{self, Object};
use crate::message::{Arguments, Reply};
use crate::namespace::child_path;

/// How many files are located at a time. The SDK sends their lookups in batches.
const LOOKUPS_MAX: usize = 256;

pub(crate) struct Input {
    pub(crate) file: File,
    reader: Mutex<SeekableReader>,
}

impl Input {
    pub(crate) async fn read(&self, position: u64, length_max: usize) -> Result<Bytes> {
        Ok(self.reader.lock().await.read_at(position, length_max).await?)
    }

    /// Frees what was read ahead.
    pub(crate) async fn unbuffer(&self) -> Reply {
        self.reader.lock().await.discard_buffer();
        Reply::new()
    }
}

pub(crate) async fn open(fs: &Gfs, path: &str) -> Result<Reply> {
    let (file, attributes) = fs.open_to_read(path).await?;
    let input = Input { reader: file.seekable_reader().into(), file };
    Ok(Reply::new().number(handles::add(Object::Input(Box::new(input)))?).optional(attributes.length))
}

fn add_locations(reply: Reply, chunks: &[ChunkLocation]) -> Reply {
    reply.list(chunks, |reply, chunk| {
        let reply = reply.number(chunk.offset).number(chunk.length);
        reply.list(&chunk.replicas, |reply, replica| reply.text(&replica.address).text(&replica.rack))
    })
}

pub(crate) async fn locate(fs: &Gfs, path: &str, mut arguments: Arguments) -> Result<Reply> {
    let start: u64 = arguments.number()?;
    let range = start..start.saturating_add(arguments.number()?);
    Ok(add_locations(Reply::new(), &fs.open(path).await?.locations(range).await?))
}

/// Locates the named files of a directory. A file that fails gets no chunks: [`locate`] then gives its error.
pub(crate) async fn locate_all(fs: &Gfs, directory: &str, mut arguments: Arguments) -> Result<Reply> {
    let mut paths = Vec::new();
    while !arguments.is_empty() {
        paths.push(child_path(directory, &arguments.text()?));
    }
    let mut reply = Reply::new();
    for batch in paths.chunks(LOOKUPS_MAX) {
        for located in join_all(batch.iter().map(async |path| fs.open(path).await?.locations(..).await)).await
        {
            reply = match located {
                Err(error) if error.is_timeout() => return Err(error.into()),
                located => add_locations(reply, &located.unwrap_or_default()),
            };
        }
    }
    Ok(reply)
}
