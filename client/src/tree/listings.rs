//! Lists directories, and shows the top directories of volumes in place of their stubs.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::BoxStream;
use gfs_types::Result;
use gfs_types::volume::Group;

use crate::namespace::files_service::Names;
use crate::state::core::Core;
use crate::tree::route::Effect;
use crate::values::address::At;
use crate::values::attributes::Attributes;

/// How long a listing waits for a volume. A volume that is down must not stop the listing of the directory above it.
const TOP_TIMEOUT: Duration = Duration::from_secs(1);
/// A listing leaves out extended attributes that are longer than this.
const LISTED_VALUE_BYTES_MAX: usize = 1024;

impl Core {
    /// Some of the entries of a directory in any group, sorted by name and fetched page by page.
    pub(crate) fn list_in_tree(
        self: &Arc<Self>,
        directory: At,
        names: Names,
    ) -> BoxStream<'static, Result<Attributes>> {
        self.stream_pages(Ok(directory), names.first_after(), move |root, directory, after| {
            let names = names.clone().after(after);
            async move {
                let names = &names;
                let list = |core: Arc<Self>, at| async move {
                    core.masters.list_attributes_page(&at, names.clone()).await
                };
                let (mut page, next) = root.route(&directory, Effect::Reads, list).await?;
                if page.iter().any(|entry| entry.is_stub) {
                    root.replace_stubs(page.iter_mut().collect(), names.extended_names()).await;
                }
                Ok((page, next))
            }
        })
    }

    /// Replaces each stub by its volume's top directory, if the volume answers in time.
    pub(super) async fn replace_stubs(self: &Arc<Self>, entries: Vec<&mut Attributes>, extended: &[String]) {
        let extended: Vec<&str> = extended.iter().map(String::as_str).collect();
        let mut replacing = Vec::new();
        for stub in entries {
            if stub.is_stub {
                replacing.push(self.replace_stub(stub, &extended));
            }
        }
        join_all(replacing).await;
    }

    async fn replace_stub(self: &Arc<Self>, stub: &mut Attributes, extended: &[&str]) {
        // The stub has the rights that the volume was created with. A copy must not get them: they may have been narrowed.
        (stub.mode, stub.owner, stub.group) = (0o700, None, None);
        let id = stub.id;
        let look = async {
            self.core_of(Group::of_id(id.raw())).await?.masters.attributes_with_extended(id, extended).await
        };
        match tokio::time::timeout(TOP_TIMEOUT, look).await {
            Ok(Ok(mut top)) => {
                top.extended.retain(|_, value| value.len() <= LISTED_VALUE_BYTES_MAX);
                *stub = Attributes { name: std::mem::take(&mut stub.name), parent: stub.parent, ..top };
            }
            Ok(Err(error)) => tracing::debug!(name = stub.name, %error, "listing the stub of a volume"),
            Err(_) => tracing::debug!(name = stub.name, "listing the stub of a silent volume"),
        }
    }
}
