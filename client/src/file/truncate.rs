//! Makes a file shorter or longer.

use bytes::Bytes;
use gfs_transport::leader::Files;
use gfs_types::{Result, pb};

use crate::file::open_file::OpenFile;
use crate::values::attributes::Attributes;

impl OpenFile {
    /// Shortens the file, or lengthens it with zeros, and returns its attributes.
    ///
    /// A lengthened file gets all its chunks at once, which takes time if there are thousands. Don't lengthen
    /// a file while other programs write beyond its end.
    #[gfs_transport::boxed]
    pub(crate) async fn truncate(&self, length: u64) -> Result<Attributes> {
        if length > self.len().await? {
            // Add the chunks before the write. This may take long, and must not use up the write's timeout.
            let (last, _) = self.locate_offset(length - 1)?;
            self.core.lease_or_regrow_file(&self.state, last, self.core.timeout()).await?;
            self.write_at(length - 1, Bytes::from_static(&[0])).await?;
            if let Some(attributes) = self.try_report_length().await {
                return Ok(attributes);
            }
            return self.attributes().await;
        }
        let file = self.id().raw();
        let call = |mut files: Files, request| async move {
            files.truncate(pb::TruncateRequest { request, file, length }).await
        };
        let reply = self.core.change_via_files_service(self.core.timeout(), call).await?;
        let rev = reply.rev;
        let attributes = self.core.attributes_from_reply(reply)?;
        self.core.cache.purge(self.id());
        self.state.forget_end();
        self.state.update_chunk_count(attributes.chunk_count, rev);
        Ok(attributes)
    }
}
