//! The parts of the output of `gfs --json` that the Kubernetes controller reads. Many commands flatten one of these
//! structs into a larger one.
//!
//! The controller may run an older or a newer `gfs`. So unknown fields are ignored, and a new field must be an `Option`
//! or have `#[serde(default)]`.

use serde::{Deserialize, Serialize};

/// `gfs cluster status`. `M` and `C` may add fields to each server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ClusterStatus<M = Master, C = Chunkserver> {
    pub cluster: String,
    pub masters: Vec<M>,
    pub chunkservers: Vec<C>,
    /// `None` while the leader counts.
    pub chunks_below_goal: Option<u64>,
    pub min_replicas: Option<u32>,
    pub version: Option<u32>,
    /// The newest cluster version that the leader's program knows.
    pub version_known: Option<u32>,
    pub version_held: Option<bool>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Master {
    pub id: u64,
    pub address: String,
    /// `master` if it votes.
    pub role: String,
    pub leader: bool,
    /// `None` if it is silent.
    pub lag: Option<u64>,
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Chunkserver {
    #[serde(rename = "server")]
    pub id: u64,
    pub address: String,
    #[serde(default)]
    pub rack: String,
    pub alive: bool,
    /// `None` if this leader has never heard from it.
    pub last_heartbeat_ms: Option<u64>,
    pub draining: bool,
    pub chunks_left: Option<u64>,
    pub drain_waits_for: Option<String>,
    pub maintenance_ms: Option<u64>,
}

/// A line of `gfs master list`.
#[derive(Serialize, Deserialize)]
pub struct ListedMaster {
    pub address: String,
}

/// `gfs ok-to-stop`.
#[derive(Serialize, Deserialize)]
pub struct StopCheck {
    pub ok: bool,
    pub files: Vec<EndangeredFile>,
    #[serde(default)]
    pub unreadable: u64,
    #[serde(default)]
    pub below: u64,
    #[serde(default)]
    pub more: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EndangeredFile {
    /// `None` for a file in the trash.
    pub path: Option<String>,
    pub id: String,
    pub unreadable: u32,
    pub below: u32,
}

/// `gfs access ca`.
#[derive(Serialize, Deserialize)]
pub struct Authority {
    pub pem: String,
}

/// `gfs invite`.
#[derive(Serialize, Deserialize)]
pub struct Invitation {
    pub invitation: String,
    #[serde(default)]
    pub role: String,
    pub expires_in_ms: Option<u64>,
}

/// `gfs whoami`, and a line of `gfs user list`. In an unsecured cluster, `gfs whoami` has none of these values.
#[derive(Serialize, Deserialize)]
pub struct User {
    pub user: Option<String>,
    pub kind: Option<String>,
    pub directory: Option<String>,
}

/// `gfs user add`.
#[derive(Serialize, Deserialize)]
pub struct NewUser {
    pub token: String,
}

/// A line of `gfs key list`.
#[derive(Serialize, Deserialize)]
pub struct ListedKey {
    pub key: String,
    pub rights: Vec<Right>,
}

#[derive(Serialize, Deserialize)]
pub struct Right {
    pub path: String,
    #[serde(default)]
    pub write: bool,
}

/// `gfs key create`.
#[derive(Serialize, Deserialize)]
pub struct NewKey {
    pub key: String,
    pub secret: String,
}

/// `gfs set PATH`.
#[derive(Serialize, Deserialize)]
pub struct Quota {
    pub max_bytes: Option<u64>,
    pub bytes: u64,
}

/// `gfs stat`, and a line of `gfs ls`. The fields are printed in this order.
#[derive(Serialize, Deserialize)]
pub struct Entry {
    pub path: String,
    #[serde(default)]
    pub kind: String,
    #[serde(default)]
    pub id: u64,
    /// The length of a file; `null` if it can't be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<Option<u64>>,
    /// Only shown for files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks: Option<u32>,
    pub created_ms: u64,
    #[serde(default)]
    pub modified_ms: u64,
    #[serde(default)]
    pub changed_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accessed_ms: Option<u64>,
    /// The mode in octal digits.
    #[serde(default)]
    pub mode: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
    #[serde(default)]
    pub links: u32,
    #[serde(default)]
    pub change: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub device: Option<(u32, u32)>,
    /// The number of the entry's volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<u32>,
    /// Whether this stands in for the top directory of a volume that did not answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stub: bool,
    /// Of a directory that has the setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub versions: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
    /// Of a file that got its name while versions were on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retention: Option<Retention>,
    /// Only shown for files in a locked directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub legal_hold: Option<bool>,
}

#[derive(Serialize, Deserialize)]
pub struct Lock {
    pub longest_retention_ms: Option<u64>,
    pub mode: Option<String>,
    pub retention_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub struct Retention {
    pub mode: String,
    pub until_ms: u64,
}
