//! Converts arguments, results and errors between Python and the SDK.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use gfs_client::fs::{self, At, EntryId, ErrorKind, Kind, Version};
use pyo3::buffer::PyBuffer;
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use pyo3::types::{PyBytes, PyDict, PyInt, PyMemoryView, PyString, PyTuple};

use crate::versions::{FileVersion, ObjectLock, Retention};

const KINDS: [(Kind, &str); 7] = [
    (Kind::File, "file"),
    (Kind::Directory, "directory"),
    (Kind::Symlink, "symlink"),
    (Kind::Fifo, "fifo"),
    (Kind::Socket, "socket"),
    (Kind::CharacterDevice, "character_device"),
    (Kind::BlockDevice, "block_device"),
];

/// The exception of `gfs/_errors.py` for an error.
#[expect(clippy::wildcard_enum_match_arm, reason = "later releases of the SDK may have more kinds")]
pub(crate) fn raise(error: fs::Error) -> PyErr {
    let detail = io::Error::from(error.clone()).kind();
    let class = match error.kind() {
        ErrorKind::NotFound => "NotFoundError",
        ErrorKind::AlreadyExists => "AlreadyExistsError",
        ErrorKind::WrongType if error.version_rule().is_some() => "InvalidInputError",
        ErrorKind::WrongType if detail == io::ErrorKind::IsADirectory => "IsDirectoryError",
        ErrorKind::WrongType => "NotDirectoryError",
        ErrorKind::NotEmpty => "NotEmptyError",
        ErrorKind::Changed => "ChangedError",
        ErrorKind::InvalidInput => "InvalidInputError",
        ErrorKind::Full if detail == io::ErrorKind::QuotaExceeded => "OverQuotaError",
        ErrorKind::Full => "FullError",
        ErrorKind::TooFewServers => "TooFewServersError",
        ErrorKind::Unavailable => "UnavailableError",
        ErrorKind::Damaged => "DamagedError",
        ErrorKind::Unsupported => "UnsupportedError",
        ErrorKind::PermissionDenied => "PermissionDeniedError",
        ErrorKind::Locked => "LockedError",
        ErrorKind::LockLost => "LockLostError",
        ErrorKind::CrossesVolumes => "CrossesVolumesError",
        ErrorKind::HoldsVolume => "HoldsVolumeError",
        ErrorKind::Protected => "ProtectedError",
        _ => "InternalError",
    };
    new_exception(class, |class| {
        let exception = class.call1((error.to_string(), error.path()))?;
        exception.setattr("may_have_happened", error.may_have_happened())?;
        exception.setattr("record_id", error.record_id().map(|id| id.to_string()))?;
        exception.setattr("trail", error.trail().map(|trail| trail.to_string()))?;
        Ok(exception)
    })
}

pub(crate) fn invalid_input(text: impl Into<String>) -> PyErr {
    new_exception("InvalidInputError", |class| class.call1((text.into(),)))
}

fn new_exception(
    class: &str,
    construct: impl for<'py> FnOnce(Bound<'py, PyAny>) -> PyResult<Bound<'py, PyAny>>,
) -> PyErr {
    Python::attach(|py| {
        let class = py.import("gfs._errors").and_then(|module| module.getattr(class));
        class.and_then(construct).map_or_else(|failure| failure, PyErr::from_value)
    })
}

pub(crate) fn parse_seconds(seconds: f64) -> PyResult<Duration> {
    if seconds.is_nan() || seconds < 0.0 {
        return Err(invalid_input(format!("{seconds} is not a valid number of seconds: give 0 or more")));
    }
    Ok(Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX))
}

pub(crate) fn parse_version(text: &str) -> PyResult<Version> {
    text.parse().map_err(raise)
}

pub(crate) fn parse_kind(name: &str) -> PyResult<Kind> {
    let found = KINDS.iter().find(|(_, known)| *known == name);
    found
        .map(|(kind, _)| *kind)
        .ok_or_else(|| invalid_input(format!("{name:?} is not a valid entry kind: see gfs.Kind")))
}

pub(crate) fn time_from_ns(ns: i64) -> SystemTime {
    let distance = Duration::from_nanos(ns.unsigned_abs());
    if ns < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
}

pub(crate) fn time_to_ns(time: SystemTime) -> i128 {
    match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    }
}

/// A `str` or an `os.PathLike`.
pub(crate) struct Path(pub(crate) String);

impl FromPyObject<'_, '_> for Path {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        let text = object.extract::<PathBuf>()?.into_os_string().into_string();
        text.map(Self)
            .map_err(|path| invalid_input(format!("{path:?} is not UTF-8, as paths of gfs must be")))
    }
}

/// A path, the id of an entry, or the id of a directory and a name in it.
pub(crate) struct Location(pub(crate) At);

impl FromPyObject<'_, '_> for Location {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if object.is_instance_of::<PyInt>() {
            Ok(Self(EntryId::from_raw(object.extract()?).into()))
        } else if object.is_instance_of::<PyTuple>() {
            let (directory, name): (u64, String) = object.extract()?;
            Ok(Self((EntryId::from_raw(directory), name.as_str()).into()))
        } else {
            Ok(Self(object.extract::<Path>()?.0.into()))
        }
    }
}

/// A `str`, as UTF-8, or any object with a buffer. `bytes` are shared. Other buffers are copied, because Python code can
/// change them while a call runs.
pub(crate) struct Content(pub(crate) Bytes);

impl FromPyObject<'_, '_> for Content {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if object.is_instance_of::<PyString>() {
            return Ok(Self(object.extract::<String>()?.into()));
        }
        let bytes = match object.cast::<PyBytes>() {
            Ok(bytes) => bytes.to_owned(),
            Err(_) => PyMemoryView::from(&object)?.call_method0("tobytes")?.cast_into()?,
        };
        Ok(Self(Bytes::from_owner(PyBackedBytes::from(bytes))))
    }
}

impl<'py> IntoPyObject<'py> for Content {
    type Target = PyBytes;
    type Output = Bound<'py, PyBytes>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Self::Output> {
        Ok(PyBytes::new(py, &self.0))
    }
}

/// Copies bytes to the start of a `memoryview` of bytes, which has room for them.
pub(crate) fn copy_to_view(bytes: &[u8], view: &Bound<'_, PyAny>) -> PyResult<()> {
    let start = view.get_item(pyo3::types::PySlice::new(view.py(), 0, bytes.len().cast_signed(), 1))?;
    PyBuffer::<u8>::get(&start)?.copy_from_slice(view.py(), bytes)
}

/// Read from a `gfs.Coding`, and returned as a `dict` of its fields.
#[derive(FromPyObject, IntoPyObject)]
struct Coding {
    code: Option<String>,
    after_seconds: f64,
    racks: Option<u32>,
}

impl Coding {
    fn parse(self) -> PyResult<fs::Coding> {
        let Some(code) = self.code else { return Ok(fs::Coding::none()) };
        let code = code.parse::<fs::Code>().map_err(|error| raise(error.into()))?;
        Ok(fs::Coding::new(code).after(parse_seconds(self.after_seconds)?).racks(self.racks))
    }
}

impl From<fs::Coding> for Coding {
    fn from(coding: fs::Coding) -> Self {
        let code = coding.code.map(|code| code.to_string());
        Self { code, after_seconds: coding.after.as_secs_f64(), racks: coding.racks }
    }
}

/// The keywords of `gfs.Changes`, with times in nanoseconds.
pub(crate) struct Changes(pub(crate) fs::Changes);

impl FromPyObject<'_, '_> for Changes {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        let mut changes = fs::Changes::new();
        for (keyword, value) in object.cast::<PyDict>()?.iter() {
            changes = match keyword.extract::<String>()?.as_str() {
                "permissions" => changes.mode(value.extract()?),
                "owner" => changes.owner(value.extract()?),
                "group" => changes.group(value.extract()?),
                "modified_ns" => changes.modified(time_from_ns(value.extract()?)),
                "accessed_ns" => changes.accessed(time_from_ns(value.extract()?)),
                "replication" => changes.replication(value.extract::<Option<u32>>()?),
                "trash_seconds" => {
                    changes.trash(value.extract::<Option<f64>>()?.map(parse_seconds).transpose()?)
                }
                "coding" => {
                    changes.coding(value.extract::<Option<Coding>>()?.map(Coding::parse).transpose()?)
                }
                "entries_max" => changes.entries_max(value.extract::<Option<u64>>()?),
                "bytes_max" => changes.bytes_max(value.extract::<Option<u64>>()?),
                "retention" => changes.retention(value.extract::<Retention>()?.into()),
                "legal_hold" => changes.legal_hold(value.extract()?),
                "xattrs" => {
                    let values = value.extract::<BTreeMap<String, Content>>()?;
                    values.into_iter().fold(changes, |changes, (name, value)| changes.extended(name, value.0))
                }
                other => return Err(PyTypeError::new_err(format!("unexpected keyword argument '{other}'"))),
            };
        }
        Ok(Self(changes))
    }
}

pub(crate) fn xattrs_of(extended: BTreeMap<String, Bytes>) -> BTreeMap<String, Content> {
    extended.into_iter().map(|(name, value)| (name, Content(value))).collect()
}

pub(crate) fn name_of_kind(kind: Kind) -> &'static str {
    KINDS.iter().find(|(known, _)| *known == kind).map_or("other", |(_, name)| name)
}

/// The fields of `gfs.Attributes`, as a `dict`.
#[derive(IntoPyObject)]
pub(crate) struct Attributes {
    id: u64,
    kind: &'static str,
    name: String,
    parent: Option<u64>,
    size: Option<u64>,
    size_is_exact: bool,
    created_ns: i128,
    modified_ns: i128,
    changed_ns: i128,
    accessed_ns: Option<i128>,
    version: String,
    permissions: u32,
    owner: Option<u32>,
    group: Option<u32>,
    links: u32,
    replication: Option<u32>,
    trash_seconds: Option<f64>,
    coding: Option<Coding>,
    target: Option<String>,
    device: Option<(u32, u32)>,
    xattrs: BTreeMap<String, Content>,
    volume: u32,
    is_stub: bool,
    versioning: String,
    object_lock: Option<ObjectLock>,
    version_id: String,
    is_immutable: bool,
    retention: Option<Retention>,
    legal_hold: bool,
}

impl From<fs::Attributes> for Attributes {
    fn from(entry: fs::Attributes) -> Self {
        Self {
            id: entry.id.raw(),
            kind: name_of_kind(entry.kind),
            version: entry.version().to_string(),
            target: entry.is_symlink().then(|| entry.target.clone()),
            volume: entry.volume(),
            is_stub: entry.is_stub,
            versioning: entry.versioning.to_string(),
            object_lock: entry.object_lock.map(Into::into),
            version_id: entry.version_id.to_string(),
            is_immutable: entry.is_immutable,
            retention: entry.retention.map(Into::into),
            legal_hold: entry.legal_hold == Some(true),
            name: entry.name,
            parent: entry.parent.map(EntryId::raw),
            size: entry.length,
            size_is_exact: entry.settled && entry.length.is_some(),
            created_ns: time_to_ns(entry.created),
            modified_ns: time_to_ns(entry.modified),
            changed_ns: time_to_ns(entry.changed),
            accessed_ns: entry.accessed.map(time_to_ns),
            permissions: entry.mode,
            owner: entry.owner,
            group: entry.group,
            links: entry.links,
            replication: entry.replication,
            trash_seconds: entry.trash.map(|time| time.as_secs_f64()),
            coding: entry.coding.map(Into::into),
            device: entry.device,
            xattrs: xattrs_of(entry.extended),
        }
    }
}

/// The fields of `gfs.Usage`, as a `dict`.
#[derive(IntoPyObject)]
pub(crate) struct Usage {
    files: u64,
    directories: u64,
    bytes: u64,
    entries_max: Option<u64>,
    bytes_max: Option<u64>,
    bytes_left: Option<u64>,
    replication: Option<u32>,
    complete: bool,
    versions: u64,
    version_bytes: u64,
}

impl From<fs::Usage> for Usage {
    fn from(usage: fs::Usage) -> Self {
        Self {
            files: usage.files,
            directories: usage.directories,
            bytes: usage.bytes,
            entries_max: usage.entries_max,
            bytes_max: usage.bytes_max,
            bytes_left: usage.bytes_left,
            replication: usage.replication,
            complete: usage.complete,
            versions: usage.versions,
            version_bytes: usage.version_bytes,
        }
    }
}

/// The fields of `gfs.Volume`, as a `dict`.
#[derive(IntoPyObject)]
pub(crate) struct Volume {
    number: u32,
    path: String,
    masters: Vec<String>,
    state: &'static str,
}

impl From<fs::Volume> for Volume {
    fn from(volume: fs::Volume) -> Self {
        Self { number: volume.number, path: volume.path, masters: volume.masters, state: volume.state.name() }
    }
}

/// An item of a directory, of a search, of the trash or of old versions, as a `dict`.
#[derive(IntoPyObject)]
pub(crate) enum Entry {
    Listed(Attributes),
    Version(FileVersion),
    Found { path: String, attributes: Attributes },
    Trashed { id: u64, path: String, is_directory: bool, deleted_ms: u64, until_ms: u64 },
}

impl From<fs::Attributes> for Entry {
    fn from(listed: fs::Attributes) -> Self {
        Self::Listed(listed.into())
    }
}
impl From<fs::FileVersion> for Entry {
    fn from(version: fs::FileVersion) -> Self {
        Self::Version(version.into())
    }
}
impl From<fs::Found> for Entry {
    fn from(found: fs::Found) -> Self {
        Self::Found { path: found.path, attributes: found.attributes.into() }
    }
}
impl From<fs::Trashed> for Entry {
    fn from(trashed: fs::Trashed) -> Self {
        Self::Trashed {
            id: trashed.entry.id.raw(),
            is_directory: trashed.entry.is_directory(),
            path: trashed.path,
            deleted_ms: trashed.deleted.raw(),
            until_ms: trashed.until.raw(),
        }
    }
}
