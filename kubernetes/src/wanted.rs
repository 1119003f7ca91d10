//! The values of the chart that the controller brings about. They are in a ConfigMap, so a change restarts no pod.

use std::collections::BTreeMap;
use std::str::FromStr;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;

use crate::error::{Error, Result};
use crate::release::{Release, Role};

/// The keys are in `deploy/chart/templates/wanted.yaml`.
#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    name: String,
    values: BTreeMap<String, String>,
}

impl Wanted {
    pub(crate) async fn read(client: &Client, release: &Release) -> Result<Self> {
        let name = release.object("wanted");
        let values = release.api::<ConfigMap>(client).get(&name).await?.data.unwrap_or_default();
        Ok(Self { name, values })
    }

    pub(crate) fn value<T: FromStr>(&self, key: &str) -> Result<T> {
        self.values.get(key).and_then(|text| text.parse().ok()).ok_or_else(|| {
            Error::unusable(
                format!("the ConfigMap {} has no valid value for {key}", self.name),
                "run `helm upgrade` with the chart of this release of gfs",
            )
        })
    }

    pub(crate) fn count(&self, role: Role) -> Result<u32> {
        self.value(&format!("{}s", role.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_or_invalid_number_is_never_zero() {
        let values = [("masters", "3"), ("chunkservers", "")].map(|(key, value)| (key.into(), value.into()));
        let wanted = Wanted { name: "gfs-wanted".to_owned(), values: values.into() };
        assert_eq!(wanted.count(Role::Master).unwrap(), 3);
        assert!(wanted.count(Role::Chunkserver).is_err());
        assert!(wanted.value::<u32>("gateways").unwrap_err().to_string().contains("gateways"));
    }
}
