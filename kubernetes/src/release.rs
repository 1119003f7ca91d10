//! One installation of the chart: the names and labels of its objects, as in `deploy/chart/templates`.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use kube::api::ObjectMeta;
use kube::{Api, Client, Config, Resource};

use crate::error::{Error, Result};

/// The API server answers within a second or two. Without a limit, a dead connection would hold a tick for minutes.
const API_TIMEOUT: Duration = Duration::from_secs(30);

/// A kind of server with a StatefulSet.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Role {
    Master,
    Chunkserver,
}

impl Role {
    pub(crate) const ALL: [Self; 2] = [Self::Master, Self::Chunkserver];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Master => "master",
            Self::Chunkserver => "chunkserver",
        }
    }

    pub(crate) fn port(self) -> u16 {
        match self {
            Self::Master => 7000,
            Self::Chunkserver => 7100,
        }
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Release {
    /// Name of the Helm release
    #[arg(long = "release", env = "GFS_RELEASE")]
    pub(crate) name: String,
    /// Its namespace
    #[arg(long, env = "GFS_NAMESPACE")]
    pub(crate) namespace: String,
}

impl Release {
    pub(crate) fn object(&self, suffix: &str) -> String {
        format!("{}-{suffix}", self.name)
    }

    pub(crate) fn stateful_set(&self, role: Role) -> String {
        self.object(role.name())
    }

    pub(crate) fn pod(&self, role: Role, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.stateful_set(role))
    }

    /// The claim of a server's disk.
    pub(crate) fn claim(&self, role: Role, ordinal: u32) -> String {
        format!("data-{}", self.pod(role, ordinal))
    }

    pub(crate) fn ordinal(&self, role: Role, pod: &str) -> Option<u32> {
        let ordinal = pod.rsplit_once('-')?.1.parse().ok()?;
        (self.pod(role, ordinal) == pod).then_some(ordinal)
    }

    /// The pod that advertises this address. `None` for a server outside the release.
    pub(crate) fn ordinal_of_address(&self, role: Role, address: &str) -> Option<u32> {
        let (pod, domain) = address.split_once('.')?;
        let own_domain = format!("{}.{}.svc.", self.stateful_set(role), self.namespace);
        self.ordinal(role, pod).filter(|_| domain.starts_with(&own_domain))
    }

    pub(crate) fn labels(&self, component: &str) -> BTreeMap<String, String> {
        [("name", "gfs"), ("instance", &self.name), ("component", component)]
            .into_iter()
            .map(|(key, value)| (format!("app.kubernetes.io/{key}"), value.to_owned()))
            .collect()
    }

    /// Whether an object in the namespace has the labels of this release.
    pub(crate) fn owns(&self, object: &ObjectMeta) -> bool {
        let label =
            |key| object.labels.as_ref()?.get(&format!("app.kubernetes.io/{key}")).map(String::as_str);
        label("name") == Some("gfs") && label("instance") == Some(&self.name)
    }

    /// Selects all components.
    pub(crate) fn whole_selector(&self) -> String {
        format!("app.kubernetes.io/name=gfs,app.kubernetes.io/instance={}", self.name)
    }

    pub(crate) fn selector(&self, component: &str) -> String {
        format!("{},app.kubernetes.io/component={component}", self.whole_selector())
    }

    pub(crate) fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
    {
        Api::namespaced(client.clone(), &self.namespace)
    }
}

/// Uses only the service account of the pod, never the configuration of `kubectl`.
pub(crate) async fn connect() -> Result<Client> {
    let mut config = Config::incluster().map_err(|error| {
        Error::unusable(format!("there is no service account ({error})"), "run this in a master's pod")
    })?;
    config.connect_timeout = Some(API_TIMEOUT);
    config.read_timeout = Some(API_TIMEOUT);
    config.write_timeout = Some(API_TIMEOUT);
    Ok(Client::try_from(config)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release() -> Release {
        Release { name: "gfs".to_owned(), namespace: "store".to_owned() }
    }

    #[test]
    fn only_own_pods_have_an_ordinal() {
        assert_eq!(release().ordinal(Role::Master, "gfs-master-12"), Some(12));
        for other in ["gfs-chunkserver-1", "gfs-master-master-1", "gfs-master-01", "gfs-master-", "x"] {
            assert_eq!(release().ordinal(Role::Master, other), None, "{other}");
        }
    }

    #[test]
    fn servers_of_other_namespaces_have_no_ordinal() {
        let ordinal = |address| release().ordinal_of_address(Role::Master, address);
        assert_eq!(ordinal("gfs-master-2.gfs-master.store.svc.cluster.local:7000"), Some(2));
        assert_eq!(ordinal("gfs-master-2.gfs-master.other.svc.cluster.local:7000"), None);
        assert_eq!(ordinal("10.0.0.1:7000"), None);
    }
}
