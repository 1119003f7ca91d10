//! Finds the rack of a chunkserver: a label of its node, such as the zone. Pods can't read that by themselves.

use std::path::PathBuf;

use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::ObjectMeta;

use crate::error::{Error, Result};
use crate::release;

#[derive(clap::Args)]
pub(crate) struct Rack {
    /// Name of this pod's node
    #[arg(long, env = "GFS_NODE")]
    node: String,
    /// The node's label that names its rack; a node without it is a rack of its own
    #[arg(long, default_value = "topology.kubernetes.io/zone")]
    rack_label: String,
    /// The chunkserver's file of settings, which gets the rack
    #[arg(long, default_value = "/tmp/chunkserver.toml")]
    settings: PathBuf,
}

impl Rack {
    pub(super) async fn write(&self) -> Result<()> {
        let node = async {
            Ok::<_, Error>(Api::<Node>::all(release::connect().await?).get_metadata(&self.node).await?)
        };
        match Box::pin(node).await {
            Ok(node) => {
                let line = self.setting(&node.metadata);
                tokio::fs::write(&self.settings, line).await.map_err(Error::at_path("write", &self.settings))
            }
            // After a reboot of its node, a pod starts even without the API of Kubernetes.
            Err(error) if self.settings.exists() => {
                tracing::warn!(%error, "keeping the earlier rack");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Neither labels nor names have characters that TOML would escape.
    fn setting(&self, node: &ObjectMeta) -> String {
        let label = node.labels.as_ref().and_then(|labels| labels.get(&self.rack_label));
        format!("rack = \"{}\"\n", label.filter(|rack| !rack.is_empty()).unwrap_or(&self.node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_without_a_zone_is_a_rack_of_its_own() {
        let rack = Rack { node: "node7".to_owned(), rack_label: "zone".to_owned(), settings: PathBuf::new() };
        let setting = |key: &str, value: &str| {
            rack.setting(&ObjectMeta {
                labels: Some([(key.to_owned(), value.to_owned())].into()),
                ..ObjectMeta::default()
            })
        };
        assert_eq!(setting("zone", "west-1"), "rack = \"west-1\"\n");
        assert_eq!(setting("zone", ""), "rack = \"node7\"\n");
        assert_eq!(setting("other", "x"), "rack = \"node7\"\n");
    }
}
