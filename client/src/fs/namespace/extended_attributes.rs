//! Reads, sets and removes extended attributes.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::fs::{Content, Gfs, Result, impl_into_future};
use crate::namespace::extended_attributes::Replace;
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// [`Gfs::set_extended`] with its options.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until this is awaited"]
pub struct SetExtended {
    fs: Gfs,
    at: At,
    name: String,
    value: Content,
    replace: Replace,
}

impl SetExtended {
    setters! {
        /// Fails with [`ErrorKind::AlreadyExists`](crate::fs::ErrorKind::AlreadyExists) if the entry has an attribute with this name.
        pub fn only_new(self) => self.replace = Replace::Never;
        /// Fails with [`ErrorKind::NotFound`](crate::fs::ErrorKind::NotFound) if the entry has no attribute with this name.
        pub fn only_existing(self) => self.replace = Replace::Always;
    }

    async fn run(self) -> Result<Attributes> {
        let Self { fs, at, name, value, replace } = self;
        let (name, value) = (&name, &value.0);
        fs.change_in_group(&at, |core, at| async move {
            core.masters.set_extended(at, name, value.clone(), replace).await
        })
        .await
    }
}
impl_into_future!(SetExtended -> Attributes);

impl Gfs {
    /// All extended attributes of an entry.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound).
    pub async fn extended(&self, at: impl Into<At>) -> Result<BTreeMap<String, Bytes>> {
        let at = at.into();
        self.read_in_group(&at, |core, at| async move { core.masters.extended_attributes(at).await }).await
    }
    /// The value of one extended attribute; `None` if the entry does not have it.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if there is no such entry.
    pub async fn extended_value(&self, at: impl Into<At>, name: &str) -> Result<Option<Bytes>> {
        let at = at.into();
        self.read_in_group(&at, |core, at| async move { core.masters.extended_value(at, name).await }).await
    }
    /// Sets an extended attribute, for example `user.owner`.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if there is no such entry.
    pub fn set_extended(
        &self,
        at: impl Into<At>,
        name: impl Into<String>,
        value: impl Into<Content>,
    ) -> SetExtended {
        SetExtended {
            fs: self.clone(),
            at: at.into(),
            name: name.into(),
            value: value.into(),
            replace: Replace::Allowed,
        }
    }
    /// Removes an extended attribute.
    ///
    /// # Errors
    /// [`NotFound`](crate::fs::ErrorKind::NotFound) if the entry has no such attribute.
    pub async fn remove_extended(&self, at: impl Into<At>, name: &str) -> Result<Attributes> {
        let at = at.into();
        self.change_in_group(&at, |core, at| async move { core.masters.remove_extended(at, name).await })
            .await
    }
}
