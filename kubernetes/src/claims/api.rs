//! Calls of Kubernetes' API that return the few fields of `objects`, also for kinds that may not be installed.

use futures::AsyncBufReadExt;
use kube::Client;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions, WatchParams};
use kube::core::Request;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::objects::{Metadata, SNAPSHOT_API};
use crate::error::{Error, Result};

/// Keeps each answer to a few MB.
const PAGE_OBJECTS: u32 = 500;
/// A list that is cut off would make objects look deleted, so a longer one is an error.
const PAGES_MAX: u32 = 400;

/// The objects of one kind.
pub(super) struct Collection<'a> {
    client: &'a Client,
    request: Request,
}

#[derive(Deserialize)]
struct Page<T> {
    metadata: PageMetadata,
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct PageMetadata {
    #[serde(default, rename = "continue")]
    next: String,
    #[serde(default, rename = "resourceVersion")]
    version: String,
}

/// The state of a collection when it was listed.
pub(super) struct ListVersion {
    path: String,
    version: String,
}

impl ListVersion {
    /// Also returns when the API server ends the watch.
    pub(super) async fn wait_for_change(&self, client: &Client) -> Result<()> {
        let parameters = WatchParams::default().disable_bookmarks();
        let request = Request::new(self.path.as_str()).watch(&parameters, &self.version);
        let events = Box::pin(client.request_stream(request.map_err(kube::Error::BuildRequest)?)).await?;
        let mut events = Box::pin(events);
        events.fill_buf().await.map_err(Error::io(format!("watch {}", self.path)))?;
        Ok(())
    }
}

impl<'a> Collection<'a> {
    /// `resource` is a plural, or `namespaces/NAME/` and a plural.
    pub(super) fn core(client: &'a Client, resource: &str) -> Self {
        Self { client, request: Request::new(format!("/api/v1/{resource}")) }
    }

    pub(super) fn volumes(client: &'a Client) -> Self {
        Self::core(client, "persistentvolumes")
    }

    pub(super) fn classes(client: &'a Client) -> Self {
        Self { client, request: Request::new("/apis/storage.k8s.io/v1/storageclasses") }
    }

    pub(super) fn snapshots(client: &'a Client) -> Self {
        Self { client, request: Request::new(format!("/apis/{SNAPSHOT_API}/volumesnapshots")) }
    }

    pub(super) fn contents(client: &'a Client) -> Self {
        Self { client, request: Request::new(format!("/apis/{SNAPSHOT_API}/volumesnapshotcontents")) }
    }

    pub(super) async fn list<T: DeserializeOwned>(&self, labels: Option<String>) -> Result<Vec<T>> {
        Ok(self.list_with_version(labels).await?.0)
    }

    pub(super) async fn list_with_version<T: DeserializeOwned>(
        &self,
        labels: Option<String>,
    ) -> Result<(Vec<T>, ListVersion)> {
        let mut parameters =
            ListParams { label_selector: labels, ..ListParams::default() }.limit(PAGE_OBJECTS);
        let mut all = Vec::new();
        for _ in 0..PAGES_MAX {
            let request = self.request.list(&parameters).map_err(kube::Error::BuildRequest)?;
            let page: Page<T> = Box::pin(self.client.request(request)).await?;
            all.extend(page.items.into_iter().flatten());
            if page.metadata.next.is_empty() {
                let path = self.request.url_path.clone();
                return Ok((all, ListVersion { path, version: page.metadata.version }));
            }
            parameters.continue_token = Some(page.metadata.next);
        }
        let problem = format!("{} has more than {} objects", self.request.url_path, PAGES_MAX * PAGE_OBJECTS);
        Err(Error::unusable(problem, "delete some of them"))
    }

    pub(super) async fn create(&self, object: &Value) -> Result<()> {
        let request = self.request.create(&PostParams::default(), object.to_string().into_bytes());
        Box::pin(self.client.request_text(request.map_err(kube::Error::BuildRequest)?)).await?;
        Ok(())
    }

    pub(super) async fn patch(&self, name: &str, patch: Patch<Value>) -> Result<()> {
        let request = self.request.patch(name, &PatchParams::default(), &patch);
        Box::pin(self.client.request_text(request.map_err(kube::Error::BuildRequest)?)).await?;
        Ok(())
    }

    pub(super) async fn patch_status(&self, name: &str, patch: Value) -> Result<()> {
        let request =
            self.request.patch_subresource("status", name, &PatchParams::default(), &Patch::Merge(patch));
        Box::pin(self.client.request_text(request.map_err(kube::Error::BuildRequest)?)).await?;
        Ok(())
    }

    /// Fails with a conflict if the object has changed since it was read.
    pub(super) async fn delete_unchanged(&self, object: &Metadata) -> Result<()> {
        let (uid, resource_version) = (Some(object.uid.clone()), Some(object.resource_version.clone()));
        let parameters = DeleteParams::default().preconditions(Preconditions { uid, resource_version });
        let request = self.request.delete(&object.name, &parameters);
        Box::pin(self.client.request_text(request.map_err(kube::Error::BuildRequest)?)).await?;
        Ok(())
    }
}
