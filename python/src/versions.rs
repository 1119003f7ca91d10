//! The calls for old versions and object locks. Ids of versions are texts in Python.

use std::time::{Duration, UNIX_EPOCH};

use gfs_client::fs::{self, DefaultRetention, Gfs, RetentionMode, VersionId, Versioning};
use pyo3::prelude::*;

use crate::connection::{Entries, with_flags, with_values};
use crate::convert::{Attributes, Location, Path, dicts, invalid_input, parse_seconds, raise, time_to_ns};
use crate::runtime::{ProcessLocal, block_on};

dicts! {
    #[derive(FromPyObject)]
    #[pyo3(from_item_all)]
    pub(crate) struct Retention from (retention: fs::Retention) {
        is_compliance: bool = retention.mode == RetentionMode::Compliance,
        until_ms: u64 = u64::try_from(time_to_ns(retention.until) / 1_000_000).unwrap_or_default(),
    }

    #[derive(FromPyObject)]
    #[pyo3(from_item_all)]
    pub(crate) struct ObjectLock from (lock: fs::ObjectLock) {
        /// Whether the mode is compliance, and the seconds.
        default: Option<(bool, f64)> =
            lock.default.map(|it| (it.mode == RetentionMode::Compliance, it.period.as_secs_f64())),
        longest_seconds: Option<f64> = lock.longest.map(|time| time.as_secs_f64()),
    }

    /// The fields of `gfs.FileVersion`, as a `dict`.
    pub(crate) struct FileVersion from (version: fs::FileVersion) {
        key: String = version.key,
        id: String = version.id.to_string(),
        file: Option<Attributes> = version.file.map(Into::into),
        modified_ns: i128 = time_to_ns(version.modified),
        old_since_ns: Option<i128> = version.old_since.map(time_to_ns),
    }
}

impl From<Retention> for fs::Retention {
    fn from(Retention { is_compliance, until_ms }: Retention) -> Self {
        Self::new(RetentionMode::compliance_if(is_compliance), UNIX_EPOCH + Duration::from_millis(until_ms))
    }
}

#[derive(FromPyObject)]
#[pyo3(from_item_all)]
struct RetainOptions {
    version: Option<String>,
    retention: Option<Retention>,
    clear: bool,
    legal_hold: Option<bool>,
    bypass_governance: bool,
}

fn parse_id(text: &str) -> PyResult<VersionId> {
    text.parse().map_err(|cause: fs::Cause| raise(cause.into()))
}

#[pyclass(frozen, module = "gfs._native")]
pub(crate) struct Versions(pub(crate) ProcessLocal<Gfs>);

#[pymethods]
impl Versions {
    fn set_versioning(&self, py: Python<'_>, at: Location, versioning: &str) -> PyResult<Attributes> {
        let all = [Versioning::On, Versioning::Suspended, Versioning::Off];
        let found = all.into_iter().find(|known| known.to_string() == versioning);
        let wrong =
            || invalid_input(format!("versioning must be 'on', 'suspended' or 'off', not {versioning:?}"));
        block_on(py, self.0.get()?.set_versioning(at.0, found.ok_or_else(wrong)?)).map(Into::into)
    }

    fn set_object_lock(&self, py: Python<'_>, at: Location, lock: ObjectLock) -> PyResult<Attributes> {
        let mut wanted = fs::ObjectLock::new();
        if let Some((is_compliance, seconds)) = lock.default {
            let mode = RetentionMode::compliance_if(is_compliance);
            wanted = wanted.with_default(DefaultRetention::new(mode, parse_seconds(seconds)?));
        }
        if let Some(seconds) = lock.longest_seconds {
            wanted = wanted.with_longest(parse_seconds(seconds)?);
        }
        block_on(py, self.0.get()?.set_object_lock(at.0, wanted)).map(Into::into)
    }

    fn look_up(&self, py: Python<'_>, at: Location, version: Option<&str>) -> PyResult<FileVersion> {
        block_on(py, self.0.get()?.file_version(at.0, version.map(parse_id).transpose()?)).map(Into::into)
    }

    fn of_path(&self, py: Python<'_>, path: Path) -> PyResult<Vec<FileVersion>> {
        Ok(block_on(py, self.0.get()?.versions(&path.0))?.into_iter().map(Into::into).collect())
    }

    fn old(&self, py: Python<'_>, at: Location, prefix: String) -> PyResult<Entries> {
        Entries::new(py, self.0.get()?.old_versions(at.0).prefix(prefix).stream())
    }

    fn mark_deleted(&self, py: Python<'_>, at: Location) -> PyResult<String> {
        block_on(py, self.0.get()?.mark_deleted(at.0)).map(|marker| marker.to_string())
    }

    fn remove(&self, py: Python<'_>, at: Location, version: &str, bypass_governance: bool) -> PyResult<()> {
        let remove = self.0.get()?.remove_version(at.0, parse_id(version)?);
        block_on(py, if bypass_governance { remove.bypass_governance() } else { remove })
    }

    fn restore(&self, py: Python<'_>, at: Location, version: Option<&str>) -> PyResult<Attributes> {
        block_on(py, self.0.get()?.restore_version(at.0, version.map(parse_id).transpose()?)).map(Into::into)
    }

    fn retain(&self, py: Python<'_>, at: Location, options: RetainOptions) -> PyResult<Attributes> {
        let mut retain =
            self.0.get()?.retain(at.0).version(options.version.as_deref().map(parse_id).transpose()?);
        if options.retention.is_some() || options.clear {
            retain = retain.retention(options.retention.map(fs::Retention::from));
        }
        let retain = with_values!(retain, options: legal_hold => |is_on| is_on);
        block_on(py, with_flags!(retain, options: bypass_governance)).map(Into::into)
    }
}
