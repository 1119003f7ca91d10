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
            .map_err(|path| invalid_input(format!("{path:?} is not UTF-8: gfs paths must be UTF-8")))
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

/// Declares results that Python gets as a `dict`: each row has a key, its type and its value.
///
/// `struct Name from (argument: Source) { key: Type = value, }` gives the struct and its `From<Source>`.
macro_rules! dicts {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident from ($argument:ident: $source:ty) {
            $($(#[$key_attribute:meta])* $key:ident: $type:ty = $value:expr,)+
        }
    )+) => {$(
        $(#[$attribute])*
        #[derive(IntoPyObject)]
        $visibility struct $name {
            $($(#[$key_attribute])* $key: $type,)+
        }

        impl From<$source> for $name {
            fn from($argument: $source) -> Self {
                Self { $($key: $value,)+ }
            }
        }
    )+};
}
pub(crate) use dicts;

dicts! {
    /// Read from a `gfs.Coding`, and returned as a `dict` of its fields.
    #[derive(FromPyObject)]
    struct Coding from (coding: fs::Coding) {
        code: Option<String> = coding.code.map(|code| code.to_string()),
        after_seconds: f64 = coding.after.as_secs_f64(),
        racks: Option<u32> = coding.racks,
    }
}

impl Coding {
    fn parse(self) -> PyResult<fs::Coding> {
        let Some(code) = self.code else { return Ok(fs::Coding::none()) };
        let code = code.parse::<fs::Code>().map_err(|error| raise(error.into()))?;
        Ok(fs::Coding::new(code).after(parse_seconds(self.after_seconds)?).racks(self.racks))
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

dicts! {
    /// The fields of `gfs.Attributes`, as a `dict`.
    pub(crate) struct Attributes from (entry: fs::Attributes) {
        id: u64 = entry.id.raw(),
        kind: &'static str = name_of_kind(entry.kind),
        parent: Option<u64> = entry.parent.map(EntryId::raw),
        size: Option<u64> = entry.length,
        size_is_exact: bool = entry.settled && entry.length.is_some(),
        created_ns: i128 = time_to_ns(entry.created),
        modified_ns: i128 = time_to_ns(entry.modified),
        changed_ns: i128 = time_to_ns(entry.changed),
        accessed_ns: Option<i128> = entry.accessed.map(time_to_ns),
        version: String = entry.version().to_string(),
        permissions: u32 = entry.mode,
        owner: Option<u32> = entry.owner,
        group: Option<u32> = entry.group,
        links: u32 = entry.links,
        replication: Option<u32> = entry.replication,
        trash_seconds: Option<f64> = entry.trash.map(|time| time.as_secs_f64()),
        coding: Option<Coding> = entry.coding.map(Into::into),
        target: Option<String> = entry.is_symlink().then(|| entry.target.clone()),
        device: Option<(u32, u32)> = entry.device,
        volume: u32 = entry.volume(),
        is_stub: bool = entry.is_stub,
        versioning: String = entry.versioning.to_string(),
        object_lock: Option<ObjectLock> = entry.object_lock.map(Into::into),
        version_id: String = entry.version_id.to_string(),
        is_immutable: bool = entry.is_immutable,
        retention: Option<Retention> = entry.retention.map(Into::into),
        legal_hold: bool = entry.legal_hold == Some(true),
        name: String = entry.name,
        xattrs: BTreeMap<String, Content> = xattrs_of(entry.extended),
    }

    /// The fields of `gfs.Usage`, as a `dict`.
    pub(crate) struct Usage from (usage: fs::Usage) {
        files: u64 = usage.files,
        directories: u64 = usage.directories,
        bytes: u64 = usage.bytes,
        entries_max: Option<u64> = usage.entries_max,
        bytes_max: Option<u64> = usage.bytes_max,
        bytes_left: Option<u64> = usage.bytes_left,
        replication: Option<u32> = usage.replication,
        complete: bool = usage.complete,
        versions: u64 = usage.versions,
        version_bytes: u64 = usage.version_bytes,
    }

    /// The fields of `gfs.Volume`, as a `dict`.
    pub(crate) struct Volume from (volume: fs::Volume) {
        number: u32 = volume.number,
        path: String = volume.path,
        masters: Vec<String> = volume.masters,
        state: &'static str = volume.state.name(),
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
