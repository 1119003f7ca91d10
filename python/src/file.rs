//! Open files. `gfs/_file.py` checks the mode, and lets one thread at a time call.

use futures::FutureExt;
use gfs_client::fs::{self, Gfs, NewFile};
use pyo3::exceptions::{PyOverflowError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tokio::sync::Mutex;

use crate::convert::{Attributes, Content, copy_to_view, dicts};
use crate::cursor::Cursor;
use crate::runtime::{ProcessLocal, block_on};

/// The SDK's limit for an append, unless a quarter of a chunk is less.
const APPEND_BYTES_MAX: u32 = 1 << 20;
/// Before a longer read allocates its result, it asks how long the file is.
const BLIND_READ_BYTES_MAX: usize = 16 << 20;

#[pyclass(module = "gfs._native")]
pub(crate) struct File {
    /// `None` once the file is closed. The mutex is never locked: it makes the value `Sync`, as Python's objects must be.
    open: Option<ProcessLocal<Mutex<Open>>>,
    append_bytes_max: usize,
}

struct Open {
    cursor: Cursor,
    /// Set for a file that gets its name when it is finished.
    new: Option<NewFile>,
}

fn closed() -> PyErr {
    PyValueError::new_err("I/O operation on closed file")
}

impl File {
    pub(crate) fn new(py: Python<'_>, fs: &Gfs, file: fs::File, new: Option<NewFile>) -> PyResult<Self> {
        let open = ProcessLocal::new(py, Open { cursor: Cursor::new(file), new }.into())?;
        let append_bytes_max = fs.chunk_bytes().record_bytes_max().min(APPEND_BYTES_MAX) as usize;
        Ok(Self { open: Some(open), append_bytes_max })
    }

    fn open(&mut self) -> PyResult<&mut Open> {
        Ok(self.open.as_mut().ok_or_else(closed)?.get_mut()?.get_mut())
    }

    fn cursor(&mut self) -> PyResult<&mut Cursor> {
        Ok(&mut self.open()?.cursor)
    }

    /// The cursor, after all of its writes are acknowledged.
    fn flushed_cursor(&mut self, py: Python<'_>) -> PyResult<&mut Cursor> {
        let cursor = self.cursor()?;
        if !cursor.is_flushed() {
            block_on(py, cursor.flush())?;
        }
        Ok(cursor)
    }

    /// The cursor, with bytes to read unless the file ends.
    fn filled_cursor(&mut self, py: Python<'_>, wanted: usize) -> PyResult<&mut Cursor> {
        let cursor = self.cursor()?;
        if cursor.unread().is_empty() && wanted > 0 {
            block_on(py, cursor.fetch(wanted))?;
        }
        Ok(cursor)
    }
}

#[pymethods]
impl File {
    fn id(&mut self) -> PyResult<u64> {
        Ok(self.cursor()?.file.id().raw())
    }

    fn path(&mut self) -> PyResult<String> {
        Ok(self.cursor()?.file.path().to_owned())
    }

    /// The attributes from the opening; `None` for a new file.
    fn seen(&mut self) -> PyResult<Option<Attributes>> {
        Ok(self.cursor()?.file.seen().cloned().map(Into::into))
    }

    /// Lets `write` append from now on.
    fn write_at_end(&mut self) -> PyResult<()> {
        self.cursor()?.append_bytes_max = Some(self.append_bytes_max);
        Ok(())
    }

    fn hold(&mut self, py: Python<'_>) -> PyResult<()> {
        let cursor = self.cursor()?;
        cursor.file = block_on(py, cursor.file.hold())?;
        Ok(())
    }

    /// Works in a forked process too, which opens the file again at this position.
    fn tell(&mut self) -> PyResult<u64> {
        let open = self.open.as_mut().and_then(ProcessLocal::peek).ok_or_else(closed)?;
        Ok(open.get_mut().cursor.position())
    }

    fn seek(&mut self, py: Python<'_>, position: u64) -> PyResult<()> {
        if position != self.tell()? {
            self.flushed_cursor(py)?.seek(position);
        }
        Ok(())
    }

    fn size(&mut self, py: Python<'_>) -> PyResult<u64> {
        block_on(py, self.flushed_cursor(py)?.file.len())
    }

    fn attributes(&mut self, py: Python<'_>) -> PyResult<Attributes> {
        block_on(py, self.flushed_cursor(py)?.file.attributes()).map(Into::into)
    }

    /// Reads `size` bytes, or up to the end. A read that fails leaves the position as it was.
    fn read<'py>(&mut self, py: Python<'py>, size: Option<usize>) -> PyResult<Bound<'py, PyBytes>> {
        let start = self.tell()?;
        let size = match size {
            Some(size) if size <= BLIND_READ_BYTES_MAX => size,
            _ => {
                let rest = usize::try_from(self.size(py)?.saturating_sub(start));
                rest.map_err(PyOverflowError::new_err)?.min(size.unwrap_or(usize::MAX))
            }
        };
        let cursor = self.filled_cursor(py, size)?;
        if cursor.unread().len() >= size || cursor.unread().is_empty() {
            return Ok(PyBytes::new(py, &cursor.take(size)));
        }
        let mut count = 0;
        let read = PyBytes::new_with(py, size, |target| {
            count = block_on(py, cursor.read_into(target))?;
            Ok(())
        });
        let bytes = read.inspect_err(|_| cursor.seek(start))?;
        Ok(if count == size { bytes } else { PyBytes::new(py, &bytes[..count]) })
    }

    /// Reads at most `size` bytes, and waits at most once.
    fn read_piece(&mut self, py: Python<'_>, size: usize) -> PyResult<Content> {
        Ok(Content(self.filled_cursor(py, size)?.take(size)))
    }

    fn read_piece_into(&mut self, py: Python<'_>, view: &Bound<'_, PyAny>) -> PyResult<usize> {
        let size = view.len()?;
        let cursor = self.filled_cursor(py, size)?;
        let count = size.min(cursor.unread().len());
        copy_to_view(&cursor.unread()[..count], view)?;
        Ok(cursor.take(count).len())
    }

    fn read_line<'py>(&mut self, py: Python<'py>, size: usize) -> PyResult<Bound<'py, PyBytes>> {
        let start = self.tell()?;
        let mut line = Vec::new();
        while line.len() < size && line.last() != Some(&b'\n') {
            if let Err(error) = self.filled_cursor(py, 1) {
                self.cursor()?.seek(start);
                return Err(error);
            }
            let cursor = self.cursor()?;
            let end = cursor.unread().iter().position(|byte| *byte == b'\n').map_or(usize::MAX, |at| at + 1);
            let piece = cursor.take(end.min(size - line.len()));
            if piece.is_empty() {
                break;
            }
            line.extend_from_slice(&piece);
        }
        Ok(PyBytes::new(py, &line))
    }

    fn write(&mut self, py: Python<'_>, content: Content) -> PyResult<usize> {
        let length = content.0.len();
        let cursor = self.cursor()?;
        if !cursor.try_buffer(&content.0) {
            let start = cursor.position();
            if let Err(error) = block_on(py, cursor.write(content.0)) {
                // The error is that of the last piece. Earlier pieces may be stored.
                if cursor.position() != start && error.value(py).hasattr("may_have_happened")? {
                    error.value(py).setattr("may_have_happened", true)?;
                }
                return Err(error);
            }
        }
        Ok(length)
    }

    fn flush(&mut self, py: Python<'_>) -> PyResult<()> {
        self.flushed_cursor(py).map(drop)
    }

    fn truncate(&mut self, py: Python<'_>, size: u64) -> PyResult<()> {
        let cursor = self.flushed_cursor(py)?;
        cursor.forget_reads();
        block_on(py, cursor.file.truncate(size)).map(drop)
    }

    /// The file for calls at an offset, which several threads may make at a time.
    fn shared(&mut self, py: Python<'_>, will_write: bool) -> PyResult<SharedFile> {
        let cursor = self.flushed_cursor(py)?;
        if will_write {
            cursor.forget_reads();
        }
        ProcessLocal::new(py, cursor.file.clone()).map(SharedFile)
    }

    /// Gives a new file its name.
    fn finish(&mut self, py: Python<'_>) -> PyResult<Attributes> {
        self.flush(py)?;
        let new =
            self.open()?.new.take().ok_or_else(|| PyValueError::new_err("the file is already finished"))?;
        block_on(py, new.finish()).map(Into::into)
    }

    /// Drops what is not written yet, and removes a new file that is not finished.
    fn close(&mut self, py: Python<'_>) -> PyResult<()> {
        let new = self.open().ok().and_then(|open| open.new.take());
        self.open = None;
        let Some(new) = new else { return Ok(()) };
        block_on(py, new.discard().map(Ok))
    }
}

/// A part of a file, piece by piece.
#[pyclass(module = "gfs._native")]
// The mutex is never locked. It makes the reader `Sync`, as Python's objects must be.
pub(crate) struct Pieces(ProcessLocal<Mutex<fs::Reader>>);

#[pymethods]
impl Pieces {
    fn next(&mut self, py: Python<'_>) -> PyResult<Option<Content>> {
        Ok(block_on(py, self.0.get_mut()?.get_mut().next())?.map(Content))
    }
}

dicts! {
    /// A chunk and its replicas, as a `dict`.
    struct ChunkLocation from (chunk: fs::ChunkLocation) {
        offset: u64 = chunk.offset,
        size: u64 = chunk.length,
        replicas: Vec<ReplicaLocation> = chunk.replicas.into_iter().map(Into::into).collect(),
    }

    struct ReplicaLocation from (replica: fs::ReplicaLocation) {
        address: String = replica.address,
        host: String = replica.host,
        rack: String = replica.rack,
    }
}

#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct SharedFile(pub(crate) ProcessLocal<fs::File>);

#[pymethods]
impl SharedFile {
    /// Reads a range that is known to be inside the file.
    fn pieces(&self, py: Python<'_>, start: u64, end: u64) -> PyResult<Pieces> {
        ProcessLocal::new(py, self.0.get()?.reader_within(start..end).into()).map(Pieces)
    }

    fn read_at(&self, py: Python<'_>, offset: u64, size: u64) -> PyResult<Content> {
        block_on(py, self.0.get()?.read_at(offset, size)).map(Content)
    }

    fn locations(&self, py: Python<'_>, offset: u64, size: u64) -> PyResult<Vec<ChunkLocation>> {
        let chunks = block_on(py, self.0.get()?.locations(offset..offset.saturating_add(size)))?;
        Ok(chunks.into_iter().map(Into::into).collect())
    }

    fn write_at(&self, py: Python<'_>, offset: u64, content: Content) -> PyResult<()> {
        block_on(py, self.0.get()?.write_at(offset, content.0))
    }

    fn append(&self, py: Python<'_>, content: Content) -> PyResult<u64> {
        block_on(py, self.0.get()?.append(content.0))
    }

    fn sync(&self, py: Python<'_>) -> PyResult<()> {
        block_on(py, self.0.get()?.flush())
    }
}
