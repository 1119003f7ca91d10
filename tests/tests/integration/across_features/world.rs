//! The cluster, its users, and the record of the steps.

use anyhow::{Result, ensure};
use gfs_client::fs::{Changes, ErrorKind, Gfs};
use gfs_proto::coding::Code;
use gfs_tests::{Cluster, Shape, set_code, wait_until_coded};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::s3::keys::{Gateway, Key};
use crate::security::authentication::{Person, operate};

pub(super) const VOLUME: &str = "/volume";
const CHUNK_BYTES: usize = 256 << 10;
/// The shards of smaller chunks would save no space.
const CODED_CHUNK_BYTES: usize = 512 << 10;
const ANN: u32 = 1001;
/// The group of Ann and Ben.
pub(super) const TEAM: u32 = 500;
const STEPS_SHOWN: usize = 400;

pub(super) struct World {
    pub(super) gateway: Gateway,
    /// Ann's.
    pub(super) key: Key,
    pub(super) admin: Gfs,
    /// Owns all directories.
    pub(super) ann: Gfs,
    pub(super) ben: Gfs,
    /// An unsecured cluster refuses nobody, so it has none.
    pub(super) stranger: Option<Gfs>,
    pub(super) cluster: Cluster,
    pub(super) dice: SmallRng,
    pub(super) chunk_bytes: usize,
    pub(super) has_code: bool,
    steps: Vec<String>,
    last_number: u32,
}

impl World {
    pub(super) async fn start(seed: u64, code: Option<Code>, is_secured: bool) -> Self {
        let chunk_bytes = if code.is_some() { CODED_CHUNK_BYTES } else { CHUNK_BYTES };
        let chunkservers = code.map_or(Shape::default().chunkservers, |code| code.shards().into());
        let shape =
            Shape { chunk_bytes: chunk_bytes as u64, chunkservers, closed: is_secured, ..Shape::default() };
        let mut cluster = Cluster::start(shape).await.unwrap();
        cluster.add_volume(VOLUME, 1).await.unwrap();
        let admin = cluster.connect().await.unwrap();
        if let Some(code) = code {
            for group in cluster.groups() {
                set_code(&admin, &group, code).await.unwrap();
            }
        }
        let connect = async |name, uid: u32, gid: u32| {
            if !is_secured {
                return cluster.connect().await.unwrap();
            }
            let person =
                Person::with_token(&cluster, name, &["--uid", &uid.to_string(), "--gid", &gid.to_string()]);
            cluster.connect().token_file(person.token_file()).await.unwrap()
        };
        Self {
            ann: connect("ann", ANN, TEAM).await,
            ben: connect("ben", 1002, TEAM).await,
            stranger: if is_secured { Some(connect("stranger", 1003, 1003).await) } else { None },
            admin,
            chunk_bytes,
            has_code: code.is_some(),
            gateway: Gateway::start(&cluster).await,
            key: Key::new(&cluster, if is_secured { &["--user", "ann"] } else { &[] }),
            cluster,
            dice: SmallRng::seed_from_u64(seed),
            steps: Vec::new(),
            last_number: 0,
        }
    }

    /// Does nothing in a cluster without a code.
    pub(super) async fn wait_until_coded(&self, path: &str) -> Result<()> {
        if self.has_code {
            wait_until_coded(&self.admin, path).await?;
        }
        Ok(())
    }

    pub(super) async fn check_private(&self, path: &str) -> Result<()> {
        if let Some(stranger) = &self.stranger {
            ensure!(unless_refused(stranger.read(path).await)?.is_none(), "a stranger reads {path}");
        }
        Ok(())
    }

    pub(super) fn note(&mut self, step: String) {
        self.steps.push(step);
    }

    pub(super) fn last_steps(&self) -> String {
        self.steps[self.steps.len().saturating_sub(STEPS_SHOWN)..].join("\n")
    }

    /// A name or a content that was never used, also not before a restore.
    pub(super) fn unique(&mut self, beginning: &str) -> String {
        self.last_number += 1;
        format!("{beginning}{}", self.last_number)
    }

    pub(super) fn pick<T>(&mut self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        (!items.is_empty()).then(|| items.swap_remove(self.dice.random_range(0..items.len())))
    }

    pub(super) fn operate(&self, arguments: &[&str]) -> String {
        operate(&self.cluster, arguments)
    }

    pub(super) async fn create_home(&self, path: &str, mode: u32) -> Result<()> {
        self.admin.create_dir(path).parents().await?;
        self.admin.change(path, Changes::new().owner(ANN).group(TEAM).mode(mode)).await?;
        Ok(())
    }
}

/// `None` if the user was refused, or told that there is no such thing.
pub(super) fn unless_refused<T>(result: gfs_client::fs::Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if [ErrorKind::PermissionDenied, ErrorKind::NotFound].contains(&error.kind()) => Ok(None),
        result => Ok(Some(result?)),
    }
}
