//! Makes a file shorter or longer.

use bytes::Bytes;
use gfs_types::frame::Payload;
use gfs_types::{Result, pb};

use crate::file::open_file::OpenFile;
use crate::values::attributes::Attributes;

impl OpenFile {
    /// Lengthens the file with zeros if it is shorter, and returns its attributes. No byte that another client writes meanwhile is
    /// changed. The file gets all its chunks at once, which takes time if there are thousands.
    #[gfs_transport::boxed]
    pub(crate) async fn extend(&self, length: u64) -> Result<Attributes> {
        if length > self.len().await? { self.write_last_zero(length).await } else { self.attributes().await }
    }

    async fn write_last_zero(&self, length: u64) -> Result<Attributes> {
        // Add the chunks before the write. This may take long, and must not use up the write's timeout.
        let (last, within) = self.locate_offset(length - 1)?;
        self.core.lease_or_regrow_file(&self.state, last, self.core.timeout()).await?;
        let mut zero = self.new_write(Payload::new(within, Bytes::from_static(&[0]))).await?;
        zero.only_extends = true;
        self.commit_write(last, zero).await?;
        match self.try_report_length().await {
            Some(attributes) => Ok(attributes),
            None => self.attributes().await,
        }
    }

    /// Shortens the file, or lengthens it as [`Self::extend`] does, and returns its attributes.
    #[gfs_transport::boxed]
    pub(crate) async fn truncate(&self, length: u64) -> Result<Attributes> {
        if length > self.len().await? {
            return self.write_last_zero(length).await;
        }
        let file = self.id().raw();
        let call = change_rpc!(files.truncate(pb::TruncateRequest { request: None, file, length }));
        let reply = self.core.masters.change_via_files_service(self.core.timeout(), call).await?;
        let rev = reply.rev;
        let attributes = self.core.masters.attributes_from_reply(reply)?;
        self.core.cache.purge(self.id());
        self.state.forget_end();
        self.state.update_chunk_count(attributes.chunk_count, rev);
        Ok(attributes)
    }
}
