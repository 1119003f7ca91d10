//! A topic is one job of the controller, such as tokens or upgrades: a tick that observes, decides and acts.

use std::path::PathBuf;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Api, Client, Resource};

use crate::error::Result;
use crate::events::Events;
use crate::gfs::Gfs;
use crate::release::{Release, Role};
use crate::wanted::Wanted;

/// Each topic runs in a task of its own. It is made anew when its master begins to lead, and is dropped at any `.await`
/// when that ends. So each step must be safe to repeat, and fields may hold only what can be found out again.
pub(crate) trait Topic: Default + Send + 'static {
    /// Begins the reason of the Event about its failures, as in `TokensFailed`.
    const NAME: &'static str;
    /// The pause between two ticks.
    const PERIOD: Duration;
    /// A tick is given up after this time. Each call in it has a shorter limit.
    const TIME_MAX: Duration = Duration::from_secs(600);

    fn tick(&mut self, context: &Context) -> impl Future<Output = Result<()>> + Send;
}

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) release: Release,
    /// Logged in as an administrator.
    pub(crate) gfs: Gfs,
    pub(crate) events: Events,
    /// The name of this pod, whose master leads.
    pub(crate) pod: String,
    /// A directory in memory that only this container sees.
    pub(crate) scratch: PathBuf,
}

impl Context {
    pub(crate) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        self.release.api(&self.client)
    }

    pub(crate) async fn wanted(&self) -> Result<Wanted> {
        Wanted::read(&self.client, &self.release).await
    }

    /// The StatefulSet, for Events about its servers.
    pub(crate) async fn reference(&self, role: Role) -> Result<ObjectReference> {
        Ok(self.api::<StatefulSet>().get(&self.release.stateful_set(role)).await?.object_ref(&()))
    }
}
