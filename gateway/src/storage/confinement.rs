//! Keeps a request inside of its bucket: one with lent rights, or under a `Deny`.
//!
//! Whoever can write in a bucket can plant a symbolic link there, also while a request runs. So such a request walks
//! from the bucket by ids and names, and follows no link. Users hide files by their modes, so what is lent to `*` never
//! reaches an entry that is closed to others, except the directory of a private bucket that was published as such.

use std::sync::Arc;

use gfs_client::fs::{At, Attributes, Cause, Result};
use s3s::{S3Result, s3_error};

use crate::error::{failed_with, to_s3_error};
use crate::mapping::object_paths::{ObjectAddress, UPLOADS};
use crate::policy::stored::PolicyRecord;
use crate::storage::file_permissions::{Right, group_may, may, others_may};
use crate::storage::object_store::ObjectStore;

#[derive(Debug)]
pub(crate) struct Confinement {
    bucket_path: String,
    bucket: Attributes,
    borrower: Option<Borrower>,
}

/// A caller who has the rights of the bucket's owner for one request.
#[derive(Debug)]
pub(crate) struct Borrower {
    /// `None` for an unsigned request.
    pub(crate) key_id: Option<String>,
    pub(crate) audience: Audience,
}

/// For whom an `Allow` is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Audience {
    Named,
    /// `*`.
    Everybody,
    /// `*`, in a bucket that was closed to others when its policy was stored.
    EverybodyInClosedBucket,
}

impl Audience {
    /// The audience of an `Allow` for `*` in this policy.
    pub(crate) fn everybody(policy: Option<&PolicyRecord>) -> Self {
        match policy.is_some_and(PolicyRecord::publishes_closed_bucket) {
            true => Self::EverybodyInClosedBucket,
            false => Self::Everybody,
        }
    }

    /// Whether the mode of the bucket's own directory lets the audience pass. `chmod 700` hides each bucket from the public.
    pub(crate) fn passes_bucket(self, bucket: &Attributes, right: Right) -> bool {
        self.passes(bucket, right) || (self == Self::EverybodyInClosedBucket && group_may(bucket, right))
    }
    fn passes(self, entry: &Attributes, right: Right) -> bool {
        self == Self::Named || others_may(entry, right)
    }
}

impl Borrower {
    pub(crate) fn is_everybody(&self) -> bool {
        self.audience != Audience::Named
    }
    /// What is stored with the borrower's uploads, so that it can't use those of others.
    pub(crate) fn name(&self) -> &str {
        self.key_id.as_deref().unwrap_or("*")
    }
}

impl Confinement {
    pub(crate) fn new(bucket_path: &str, bucket: Attributes, borrower: Option<Borrower>) -> Arc<Self> {
        Arc::new(Self { bucket_path: bucket_path.to_owned(), bucket, borrower })
    }
}

fn hidden_from_others() -> Cause {
    Cause::Denied {
        what: "the mode of this file, or of a directory above it, hides it from the public".to_owned(),
    }
}

impl ObjectStore {
    pub(crate) fn is_confined(&self) -> bool {
        self.confinement.is_some()
    }
    pub(crate) fn borrower(&self) -> Option<&Borrower> {
        self.confinement.as_ref()?.borrower.as_ref()
    }
    /// Whether there is anything that a request of this store must not reach.
    pub(crate) fn has_limits(&self) -> bool {
        self.is_confined() || self.guarded.is_active()
    }

    fn is_open(&self, entry: &Attributes, right: Right) -> bool {
        let Some(Confinement { bucket, borrower: Some(borrower), .. }) = self.confinement.as_deref() else {
            return true;
        };
        match entry.id == bucket.id {
            true => borrower.audience.passes_bucket(entry, right),
            false => borrower.audience.passes(entry, right),
        }
    }
    /// Whether the mode of an entry gives this store a right.
    pub(crate) fn may(&self, entry: &Attributes, right: Right) -> bool {
        may(self.user(), entry, right) && self.is_open(entry, right)
    }
    /// False if the bucket's own mode keeps the public from listing it.
    pub(crate) fn may_list_bucket(&self) -> bool {
        self.confinement.as_ref().is_none_or(|confinement| self.is_open(&confinement.bucket, Right::List))
    }

    pub(crate) fn check_readable(&self, entry: &Attributes) -> S3Result<()> {
        // Guard public_modes
        if !self.is_open(entry, if entry.is_directory() { Right::Search } else { Right::Read }) {
            return Err(to_s3_error(hidden_from_others()));
        }
        if !entry.is_directory() && !may(self.user(), entry, Right::Read) {
            let whom = if self.borrower().is_some() { "the bucket's owner" } else { "the key's user" };
            return Err(s3_error!(AccessDenied, "the mode of this file does not let {whom} read it"));
        }
        Ok(())
    }

    /// Refuses an entry that a key of this bucket has led to, if the store must not read it.
    pub(crate) async fn check_may_open(&self, bucket: &str, entry: &Attributes) -> S3Result<()> {
        self.check_readable(entry)?;
        if self.has_limits() {
            self.check_is_behind_no_deny(bucket, entry).await?;
        }
        Ok(())
    }

    /// The address of a path in the bucket. If the store is confined, that is a name in a directory that no link has led to.
    pub(crate) async fn at(&self, path: &str) -> Result<At> {
        match &self.confinement {
            None => Ok(path.into()),
            Some(confinement) => Box::pin(self.walk(confinement, path)).await,
        }
    }

    async fn walk(&self, confinement: &Confinement, path: &str) -> Result<At> {
        let Confinement { bucket_path, bucket, .. } = confinement;
        if !self.is_open(bucket, Right::Search) {
            return Err(hidden_from_others().into());
        }
        if path == bucket_path {
            return Ok(bucket.id.into());
        }
        let key = path.strip_prefix(bucket_path.as_str()).and_then(|rest| rest.strip_prefix('/'));
        let mut names = key
            .ok_or_else(|| Cause::internal("the gateway has built a path that lies outside of its bucket"))?
            .split('/');
        let last = names.next_back().unwrap_or_default();
        let (mut directory, mut is_staged) = (bucket.id, false);
        for name in names {
            let entry = self.fs.attributes(At::from((directory, name)).itself()).await?;
            is_staged |= name == UPLOADS;
            // Guard planted_link
            if entry.is_symlink() {
                let what = "the key leads through a symbolic link, but a policy forbids this request to follow links";
                return Err(Cause::Denied { what: what.to_owned() }.into());
            }
            if !entry.is_directory() {
                return Err(Cause::NotADirectory { path: path.to_owned() }.into());
            }
            if !is_staged && !self.is_open(&entry, Right::Search) {
                return Err(hidden_from_others().into());
            }
            directory = entry.id;
        }
        Ok(At::from((directory, last)).itself())
    }

    /// Refuses an object, present or not, that this store must not reach.
    pub(crate) async fn check_reach(&self, address: &ObjectAddress) -> S3Result<()> {
        if !self.is_confined() {
            return self.check_leads_into_no_deny(address).await;
        }
        match async { self.fs.attributes(self.at(&address.path()).await?).await }.await {
            Ok(entry)
                if self.is_open(&entry, if entry.is_directory() { Right::Search } else { Right::Read }) =>
            {
                Ok(())
            }
            Ok(_) => Err(to_s3_error(hidden_from_others())),
            Err(error) if failed_with!(error, NotFound | NotADirectory | BadPath) => Ok(()),
            Err(error) => Err(to_s3_error(error)),
        }
    }
}
