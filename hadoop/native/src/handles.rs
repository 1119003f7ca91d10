//! The table of the objects that Java refers to. Numbers are never reused, so a call after a close fails cleanly.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use gfs_client::fs::Gfs;
use parking_lot::RwLock;
use tokio::sync::Mutex;

use crate::failure::{Failure, Result};
use crate::input::Input;
use crate::output::Output;
use crate::runtime::Threads;

pub(crate) enum Object {
    Connection(Gfs),
    Input(Box<Input>),
    Output(Box<Mutex<Output>>),
}

impl Object {
    pub(crate) fn connection(&self) -> Result<&Gfs> {
        if let Self::Connection(fs) = self {
            Ok(fs)
        } else {
            Err(Failure::bug("the handle is not a connection"))
        }
    }

    pub(crate) fn input(&self) -> Result<&Input> {
        if let Self::Input(input) = self {
            Ok(input)
        } else {
            Err(Failure::bug("the handle is not an input stream"))
        }
    }

    pub(crate) fn output(&self) -> Result<&Mutex<Output>> {
        if let Self::Output(output) = self {
            Ok(output)
        } else {
            Err(Failure::bug("the handle is not an output stream"))
        }
    }
}

struct Row {
    object: Arc<Object>,
    /// The object's tasks run there.
    _threads: Arc<Threads>,
}

static OBJECTS: RwLock<BTreeMap<i64, Row>> = RwLock::new(BTreeMap::new());

pub(crate) fn add(object: Object) -> Result<i64> {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    let handle = NEXT.fetch_add(1, Ordering::Relaxed);
    let row = Row { object: Arc::new(object), _threads: Threads::shared()? };
    OBJECTS.write().insert(handle, row);
    Ok(handle)
}

pub(crate) fn find(handle: i64) -> Result<Arc<Object>> {
    OBJECTS
        .read()
        .get(&handle)
        .map(|row| row.object.clone())
        .ok_or_else(|| Failure::other("the stream is closed"))
}

/// Returns the object, so that it is dropped outside the table's lock.
pub(crate) fn remove(handle: i64) -> Option<Arc<Object>> {
    OBJECTS.write().remove(&handle).map(|row| row.object)
}
