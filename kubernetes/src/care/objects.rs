//! What Kubernetes knows about the servers: their StatefulSets, pods, claims and budgets, and what the chart wants.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{self as core, ObjectReference, PersistentVolumeClaim};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ListParams;
use kube::{Client, Resource, ResourceExt};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::pods;
use crate::quantity::Size;
use crate::release::{Release, Role};
use crate::sizing::SIZED;
use crate::wanted::Wanted;

/// Of a pod: its image as the chart names it. A webhook may point the containers to a mirror.
const IMAGE: &str = "gfs/image";

// What the next leader must know is in annotations.
/// Of a chunkserver's claim: the node on which its pod ran last. An evicted pod has none.
pub(super) const NODE: &str = "gfs/node";
/// Of a chunkserver's claim: the controller has begun its maintenance, and will end it.
pub(super) const MAINTENANCE: &str = "gfs/maintenance";
/// Of a claim: how far the removal of its server is.
pub(super) const REMOVAL: &str = "gfs/removal";
/// Of the masters' StatefulSet: since when all pods run a release with a higher cluster version.
pub(super) const UPGRADED: &str = "gfs/upgraded";
/// Of the masters' StatefulSet: the images that have run, as a list of [`ImageNote`] in JSON.
pub(super) const IMAGES: &str = "gfs/images";
/// Of a budget: why it allows no disruption.
pub(super) const OBSTACLE: &str = "gfs/obstacle";

/// Controllers of other releases read this.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct ImageNote {
    pub(super) image: String,
    /// The highest cluster version that the image is known to run.
    pub(super) version: u32,
}

/// The servers of one role.
#[derive(Clone, Debug)]
pub(super) struct Group {
    pub(super) role: Role,
    /// The StatefulSet.
    pub(super) reference: ObjectReference,
    pub(super) name: String,
    pub(super) replicas: u32,
    pub(super) wanted: u32,
    pub(super) wanted_size: Size,
    /// Whether the StatefulSet has got its first number of replicas.
    pub(super) is_sized: bool,
    /// What new pods are made from; `None` until Kubernetes has looked at the last change.
    pub(super) revision: Option<String>,
    /// That of new pods.
    pub(super) image: String,
    pub(super) images: Vec<ImageNote>,
    pub(super) upgraded: Option<String>,
    pub(super) pods: BTreeMap<u32, Pod>,
    pub(super) claims: BTreeMap<u32, Claim>,
    pub(super) budget: Option<Budget>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Pod {
    pub(super) uid: Option<String>,
    pub(super) revision: String,
    pub(super) image: String,
    pub(super) node: Option<String>,
    pub(super) is_ready: bool,
    /// Its server has not been started.
    pub(super) is_pending: bool,
    pub(super) is_ending: bool,
    /// Why it doesn't run, in the words of Kubernetes.
    pub(super) trouble: Option<String>,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Claim {
    pub(super) uid: Option<String>,
    /// `None` while the claim has no disk.
    pub(super) capacity: Option<Size>,
    pub(super) request: Size,
    /// A claim that has never had a disk holds no data.
    pub(super) has_disk: bool,
    pub(super) is_ending: bool,
    pub(super) node: Option<String>,
    pub(super) has_maintenance: bool,
    pub(super) removal: Option<Removal>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Removal {
    Draining,
    /// The cluster needs nothing on this disk. Only such a claim is deleted, once its server has left the cluster.
    Unneeded,
}

impl Removal {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Unneeded => "unneeded",
        }
    }
}

#[derive(Clone, Default, Debug)]
pub(super) struct Budget {
    pub(super) max_unavailable: Option<u32>,
    pub(super) obstacle: Option<String>,
    /// Whether Kubernetes would evict a pod now.
    pub(super) allows_eviction: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Groups {
    pub(super) masters: Group,
    pub(super) chunkservers: Group,
}

impl Groups {
    pub(super) async fn read(client: &Client, release: &Release, wanted: &Wanted) -> Result<Self> {
        let servers =
            format!("{},app.kubernetes.io/component in (master,chunkserver)", release.whole_selector());
        let servers = ListParams::default().labels(&servers);
        // By name, because Argo CD may overwrite the labels of what the chart makes.
        let (mut sets, mut budgets) = (Vec::new(), Vec::new());
        for name in Role::ALL.map(|role| release.stateful_set(role)) {
            sets.extend(release.api::<StatefulSet>(client).get_opt(&name).await?);
            budgets.extend(release.api::<PodDisruptionBudget>(client).get_opt(&name).await?);
        }
        let listed = Listed {
            sets,
            claims: release.api(client).list(&servers).await?.items,
            budgets,
            pods: release.api(client).list(&servers).await?.items,
        };
        Ok(Self {
            masters: listed.group(release, Role::Master, wanted)?,
            chunkservers: listed.group(release, Role::Chunkserver, wanted)?,
        })
    }

    pub(super) fn of(&self, role: Role) -> &Group {
        match role {
            Role::Master => &self.masters,
            Role::Chunkserver => &self.chunkservers,
        }
    }

    pub(super) fn both(&self) -> [&Group; 2] {
        [&self.masters, &self.chunkservers]
    }
}

impl Group {
    pub(super) fn pod_name(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    pub(super) fn is_ready(&self, ordinal: u32) -> bool {
        self.pods.get(&ordinal).is_some_and(|pod| pod.is_ready)
    }

    /// A missing pod is not outdated: it will be made from the newest revision.
    pub(super) fn is_outdated(&self, ordinal: u32) -> bool {
        self.pods.get(&ordinal).is_some_and(|pod| Some(&pod.revision) != self.revision.as_ref())
    }

    pub(super) fn outdated(&self) -> impl Iterator<Item = u32> {
        (0..self.replicas).filter(|ordinal| self.is_outdated(*ordinal))
    }

    pub(super) fn describe_unready(&self, ordinal: u32) -> String {
        let name = self.pod_name(ordinal);
        match self.pods.get(&ordinal) {
            None => format!("the pod {name} is missing"),
            Some(Pod { is_ending: true, .. }) => format!("the pod {name} is stopping"),
            Some(Pod { trouble: Some(trouble), .. }) => format!("the pod {name} is not ready ({trouble})"),
            Some(_) => format!("the pod {name} is not ready"),
        }
    }
}

struct Listed {
    sets: Vec<StatefulSet>,
    claims: Vec<PersistentVolumeClaim>,
    budgets: Vec<PodDisruptionBudget>,
    pods: Vec<core::Pod>,
}

impl Listed {
    fn group(&self, release: &Release, role: Role, wanted: &Wanted) -> Result<Group> {
        let name = release.stateful_set(role);
        let set = self.sets.iter().find(|set| set.name_any() == name).ok_or_else(|| {
            Error::unusable(format!("the StatefulSet {name} is missing"), "`helm upgrade` makes it again")
        })?;
        let status =
            set.status.as_ref().filter(|status| status.observed_generation == set.metadata.generation);
        let pods =
            self.pods.iter().filter_map(|pod| Some((release.ordinal(role, &pod.name_any())?, read_pod(pod))));
        let claims = self.claims.iter().filter_map(|claim| {
            Some((release.ordinal(role, claim.name_any().strip_prefix("data-")?)?, read_claim(claim)))
        });
        let images = set.annotations().get(IMAGES).and_then(|notes| serde_json::from_str(notes).ok());
        Ok(Group {
            role,
            reference: set.object_ref(&()),
            replicas: set.spec.as_ref().and_then(|spec| u32::try_from(spec.replicas?).ok()).unwrap_or(0),
            wanted: wanted.count(role)?,
            wanted_size: wanted.value(&format!("{}DiskSize", role.name()))?,
            is_sized: set.annotations().contains_key(SIZED),
            revision: status.and_then(|status| status.update_revision.clone()),
            image: image_of_server(set.spec.as_ref().and_then(|spec| spec.template.spec.as_ref())),
            images: images.unwrap_or_default(),
            upgraded: set.annotations().get(UPGRADED).cloned(),
            pods: pods.collect(),
            claims: claims.collect(),
            budget: self.budgets.iter().find(|budget| budget.name_any() == name).map(read_budget),
            name,
        })
    }
}

fn image_of_server(pod: Option<&core::PodSpec>) -> String {
    let server = pod.and_then(|pod| pod.containers.iter().find(|container| container.name == "server"));
    server.and_then(|server| server.image.clone()).unwrap_or_default()
}

fn read_pod(pod: &core::Pod) -> Pod {
    let status = pod.status.as_ref();
    let containers = status.into_iter().flat_map(|status| {
        status.init_container_statuses.iter().flatten().chain(status.container_statuses.iter().flatten())
    });
    let mut waits =
        containers.filter_map(|container| container.state.as_ref()?.waiting.as_ref()?.reason.clone());
    let unscheduled = pods::condition(pod, "PodScheduled").and_then(|condition| condition.reason.clone());
    Pod {
        uid: pod.uid(),
        revision: pod.labels().get("controller-revision-hash").cloned().unwrap_or_default(),
        image: pod.annotations().get(IMAGE).cloned().unwrap_or_else(|| image_of_server(pod.spec.as_ref())),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        is_ready: pods::is_ready(pod),
        is_pending: status.and_then(|status| status.phase.as_deref()) == Some("Pending"),
        is_ending: pod.metadata.deletion_timestamp.is_some(),
        trouble: unscheduled.or_else(|| waits.next()),
    }
}

fn read_claim(claim: &PersistentVolumeClaim) -> Claim {
    let size = |sizes: Option<&BTreeMap<String, Quantity>>| sizes?.get("storage")?.0.parse::<Size>().ok();
    let spec = claim.spec.as_ref();
    let removal = claim.annotations().get(REMOVAL).map(String::as_str);
    Claim {
        uid: claim.uid(),
        capacity: size(claim.status.as_ref().and_then(|status| status.capacity.as_ref())),
        request: size(spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref())).unwrap_or_default(),
        has_disk: spec.is_some_and(|spec| spec.volume_name.is_some()),
        is_ending: claim.metadata.deletion_timestamp.is_some(),
        node: claim.annotations().get(NODE).cloned(),
        has_maintenance: claim.annotations().contains_key(MAINTENANCE),
        removal: [Removal::Draining, Removal::Unneeded]
            .into_iter()
            .find(|known| Some(known.name()) == removal),
    }
}

fn read_budget(budget: &PodDisruptionBudget) -> Budget {
    let status =
        budget.status.as_ref().filter(|status| status.observed_generation == budget.metadata.generation);
    let max_unavailable = match budget.spec.as_ref().and_then(|spec| spec.max_unavailable.as_ref()) {
        Some(IntOrString::Int(count)) => u32::try_from(*count).ok(),
        Some(IntOrString::String(_)) | None => None,
    };
    Budget {
        max_unavailable,
        obstacle: budget.annotations().get(OBSTACLE).cloned(),
        allows_eviction: status.is_some_and(|status| status.disruptions_allowed > 0),
    }
}
