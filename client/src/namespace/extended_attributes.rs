//! Reads, sets and removes extended attributes.

use std::collections::BTreeMap;

use bytes::Bytes;
use gfs_types::{Result, pb};

use crate::state::master_group::MasterGroup;
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// Whether [`Client::set_extended`](crate::Client::set_extended) may make or replace an extended attribute.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Replace {
    /// The attribute may be created or replaced.
    #[default]
    Allowed,
    /// There must be no attribute of this name (`XATTR_CREATE`).
    Never,
    /// There must be an attribute of this name (`XATTR_REPLACE`).
    Always,
}

impl MasterGroup {
    pub(crate) async fn extended_attributes(&self, at: impl Into<At>) -> Result<BTreeMap<String, Bytes>> {
        self.list_extended(&at.into(), "").await
    }
    /// The value of one extended attribute; `None` if the entry does not have it.
    pub(crate) async fn extended_value(&self, at: impl Into<At>, name: &str) -> Result<Option<Bytes>> {
        if name.is_empty() {
            return Ok(None);
        }
        Ok(self.list_extended(&at.into(), name).await?.remove(name))
    }
    #[gfs_transport::boxed]
    async fn list_extended(&self, at: &At, name: &str) -> Result<BTreeMap<String, Bytes>> {
        let freshness = self.freshness(self.max_staleness());
        let at = Some(at.to_request_address(true)?);
        let name = name.to_owned();
        let request = pb::ListExtendedRequest { at, freshness: Some(freshness), name };
        let reply = self.query_files_service(freshness, rpc!(files.list_extended(request))).await?;
        self.observe_rev(reply.rev);
        Ok(reply.attributes.into_iter().map(|one| (one.name, one.value)).collect())
    }

    pub(crate) async fn set_extended(
        &self,
        at: impl Into<At>,
        name: &str,
        value: impl Into<Bytes>,
        replace: Replace,
    ) -> Result<Attributes> {
        self.send_set_extended(pb::SetExtendedRequest {
            request: None,
            at: Some(at.into().to_request_address(true)?),
            name: name.to_owned(),
            value: Some(value.into()),
            must_be_new: replace == Replace::Never,
            must_exist: replace == Replace::Always,
        })
        .await
    }
    pub(crate) async fn remove_extended(&self, at: impl Into<At>, name: &str) -> Result<Attributes> {
        self.send_set_extended(pb::SetExtendedRequest {
            at: Some(at.into().to_request_address(true)?),
            name: name.to_owned(),
            must_exist: true,
            ..pb::SetExtendedRequest::default()
        })
        .await
    }
    #[gfs_transport::boxed]
    async fn send_set_extended(&self, request: pb::SetExtendedRequest) -> Result<Attributes> {
        let call = change_rpc!(files.set_extended(request));
        self.attributes_from_reply(self.change_via_files_service(self.timeout(), call).await?)
    }
}
