//! The client of one master. Its calls name the cluster that they are meant for.

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use gfs_types::error::{Error, Result};
use gfs_types::id::ClusterId;
use gfs_types::pb::access_client::AccessClient;
use gfs_types::pb::checks_client::ChecksClient;
use gfs_types::pb::claims_client::ClaimsClient;
use gfs_types::pb::diagnosis_client::DiagnosisClient;
use gfs_types::pb::drafts_client::DraftsClient;
use gfs_types::pb::events_client::EventsClient;
use gfs_types::pb::files_client::FilesClient;
use gfs_types::pb::insight_client::InsightClient;
use gfs_types::pb::locks_client::LocksClient;
use gfs_types::pb::master_client::MasterClient;
use gfs_types::pb::masters_client::MastersClient;
use gfs_types::pb::servers_client::ServersClient;
use gfs_types::pb::sharing_client::SharingClient;
use gfs_types::pb::trails_client::TrailsClient;
use gfs_types::pb::versions_client::VersionsClient;
use gfs_types::pb::volumes_client::VolumesClient;
use gfs_types::size::MESSAGE_BYTES_MAX;
use tonic::metadata::{AsciiMetadataValue, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use crate::trace::{Callee, TracedChannel as Channel};

/// Metadata of a call to the Master service: the cluster that the call is meant for, as text. A master of another
/// cluster refuses the call with [`Error::WrongCluster`]. Without this metadata, every master answers.
pub const CLUSTER_KEY: &str = "gfs-cluster";
/// Metadata of a call: the serial of the list of volumes that the caller knows, as decimal text. In the answer to `Leader`:
/// the master's own. Absent without volumes.
pub const VOLUMES_KEY: &str = "gfs-volumes";
/// Metadata of a refusal: the log index of the state that led to the refusal, as decimal text.
pub const REV_KEY: &str = "gfs-rev";

/// The log index of the state that led to a refusal; 0 if no state was read.
pub fn log_index_of_refusal(status: &Status) -> u64 {
    let text = status.metadata().get(REV_KEY).and_then(|value| value.to_str().ok());
    text.and_then(|text| text.parse().ok()).unwrap_or(0)
}

pub type Access = AccessClient<InterceptedService<Channel, ExpectedCluster>>;

pub type Files = FilesClient<InterceptedService<Channel, ExpectedCluster>>;

pub type Versions = VersionsClient<InterceptedService<Channel, ExpectedCluster>>;

pub type Drafts = DraftsClient<InterceptedService<Channel, ExpectedCluster>>;

pub type Claims = ClaimsClient<InterceptedService<Channel, ExpectedCluster>>;

pub type Servers = ServersClient<InterceptedService<Channel, ExpectedCluster>>;

pub type Masters = MastersClient<InterceptedService<Channel, ExpectedCluster>>;

/// A client of the Master service at one master. It also makes the clients of the other services, which older
/// masters don't have.
#[derive(Clone, Debug)]
pub struct Master {
    master: MasterClient<InterceptedService<Channel, ExpectedCluster>>,
    /// The connection, with which the clients of the other services are made when they are needed.
    channel: Channel,
    expected_cluster: ExpectedCluster,
}

/// Each row `method: Client, limits;` is a method that makes the client of a service, with the listed limits set to
/// [`MESSAGE_BYTES_MAX`].
macro_rules! service_clients {
    ($($method:ident: $client:ident $(, $limit:ident)*;)*) => {$(
        pub fn $method(self) -> $client<InterceptedService<Channel, ExpectedCluster>> {
            $client::with_interceptor(self.channel, self.expected_cluster)$(.$limit(MESSAGE_BYTES_MAX))*
        }
    )*};
}

impl Master {
    /// Creates a client for the master at this channel. The cluster is not checked.
    pub fn new(channel: tonic::transport::Channel) -> Self {
        let channel = Channel::new(channel, Callee::Master("a master".into()), None);
        Self::for_cluster(channel, ExpectedCluster::default())
    }

    /// Creates a client whose calls a master of another cluster refuses.
    pub fn of_cluster(channel: tonic::transport::Channel, cluster: ClusterId) -> Self {
        let channel = Channel::new(channel, Callee::Master("a master".into()), None);
        let cluster = (cluster, MetadataValue::try_from(cluster.to_string()).ok()).into();
        Self::for_cluster(channel, ExpectedCluster(Arc::new(Expected { cluster, ..Expected::default() })))
    }

    pub(super) fn for_cluster(channel: Channel, expected_cluster: ExpectedCluster) -> Self {
        let master = MasterClient::with_interceptor(channel.clone(), expected_cluster.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        Self { master, channel, expected_cluster }
    }

    /// Asks for the leader and the members, and notes whether the cluster has volumes.
    pub(super) async fn ask_for_leader(mut self) -> Result<gfs_types::pb::LeaderReply> {
        let reply = self.master.leader(gfs_types::pb::LeaderRequest {}).await?;
        if reply.metadata().contains_key(VOLUMES_KEY) {
            self.expected_cluster.0.has_volumes.store(true, Ordering::Relaxed);
        }
        Ok(reply.into_inner())
    }

    service_clients! {
        files: FilesClient, max_decoding_message_size, max_encoding_message_size;
        access: AccessClient;
        checks: ChecksClient;
        drafts: DraftsClient;
        diagnosis: DiagnosisClient, max_decoding_message_size;
        claims: ClaimsClient;
        locks: LocksClient;
        events: EventsClient, max_decoding_message_size;
        servers: ServersClient, max_decoding_message_size;
        insight: InsightClient, max_decoding_message_size;
        sharing: SharingClient, max_decoding_message_size;
        trails: TrailsClient, max_decoding_message_size;
        versions: VersionsClient, max_decoding_message_size;
        volumes: VolumesClient, max_decoding_message_size, max_encoding_message_size;
        masters: MastersClient, max_decoding_message_size;
    }
}
impl Deref for Master {
    type Target = MasterClient<InterceptedService<Channel, ExpectedCluster>>;

    fn deref(&self) -> &Self::Target {
        &self.master
    }
}
impl DerefMut for Master {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.master
    }
}

/// What the caller knows about the cluster that its calls are meant for. Clones share this value.
#[derive(Clone, Debug, Default)]
pub struct ExpectedCluster(Arc<Expected>);

#[derive(Debug, Default)]
struct Expected {
    /// The cluster, once it is known, and its text for the metadata.
    cluster: OnceLock<(ClusterId, Option<AsciiMetadataValue>)>,
    has_volumes: AtomicBool,
    volumes_serial: AtomicU64,
}

impl ExpectedCluster {
    pub(super) fn has_volumes(&self) -> bool {
        self.0.has_volumes.load(Ordering::Relaxed)
    }
    pub(super) fn set_known_volumes(&self, serial: u64) {
        self.0.volumes_serial.store(serial, Ordering::Relaxed);
    }

    /// Sets the cluster. Fails with [`Error::WrongCluster`] if another cluster was set before.
    pub(super) fn bind_to_cluster(&self, cluster: ClusterId) -> Result<()> {
        let ours =
            self.0.cluster.get_or_init(|| (cluster, MetadataValue::try_from(cluster.to_string()).ok())).0;
        if ours == cluster {
            return Ok(());
        }
        Err(Error::wrong_cluster(cluster, &ours.to_string()))
    }

    /// Refuses a master that reports another cluster than the expected one.
    pub(super) fn check(&self, cluster: &str) -> Result<()> {
        match (self.0.cluster.get(), ClusterId::from_hex(cluster)) {
            (Some(_), Some(cluster)) => self.bind_to_cluster(cluster),
            (Some(_), None) | (None, _) => Ok(()),
        }
    }
}
impl Interceptor for ExpectedCluster {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some((_, Some(value))) = self.0.cluster.get() {
            request.metadata_mut().insert(CLUSTER_KEY, value.clone());
        }
        let serial = self.0.volumes_serial.load(Ordering::Relaxed);
        if serial > 0 {
            request.metadata_mut().insert(VOLUMES_KEY, serial.into());
        }
        Ok(request)
    }
}
