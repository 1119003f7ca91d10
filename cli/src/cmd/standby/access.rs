//! Carries users, S3 keys and bucket settings, as an access file. Users are made at each run, so that they can get tokens before a
//! disaster. Keys and settings wait for the promotion, because a key must never work without the policies that limit it.

use anyhow::Result;
use gfs_client::fs::{Attributes, Gfs, UserKind};
use gfs_gateway::bucket_configuration::{self, Setting};
use gfs_gateway::keys;

use super::records::Principals;
use super::sources::rest_below;
use crate::cmd::access::access_file::GATEWAYS_FORGET_AFTER;
use crate::cmd::access::access_file::cluster::Cluster;
use crate::cmd::access::access_file::description::{Description, Subject};
use crate::cmd::access::access_file::format::{AccessFile, FILE_BYTES_MAX, Secrets, render};
use crate::cmd::access::access_file::plan::{Conflict, LeftOut, Plan};
use crate::exit::IfFound;
use crate::files::remote_path::join_path;

/// How often a plan is made again without the entries that it has refused. A key can depend on a user, and a bucket on a key.
const PLANS_MAX: usize = 5;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Access {
    description: Description,
    /// The directory of the buckets.
    root: String,
}

impl Access {
    /// Leaves out the buckets that have nothing to do with these directories, and the users who operate the cluster.
    pub(super) async fn read(fs: &Gfs, root: &str, directories: &[String]) -> Result<Self> {
        let mut description = Box::pin(Cluster::read(fs, root, None)).await?.describe();
        description.users.retain(|_, user| matches!(user.kind, Some(UserKind::User | UserKind::Host)));
        description.buckets.retain(|name, _| {
            let bucket = join_path(root, name);
            directories.iter().any(|path| rest_below(path, &bucket).or(rest_below(&bucket, path)).is_some())
        });
        Ok(Self { description, root: root.to_owned() })
    }

    /// Fails if a promotion could not read the text.
    pub(super) fn to_text(&self) -> Result<String> {
        let text = render(&self.description, &self.root, Secrets::Include);
        anyhow::ensure!(
            text.len() <= FILE_BYTES_MAX,
            "the users, keys and bucket settings take more than {} MiB, which is too much to copy to the standby",
            FILE_BYTES_MAX >> 20
        );
        Self::parse("the description of the primary", text.as_bytes(), &self.root).map(|_| text)
    }

    pub(super) fn parse(name: &str, text: &[u8], root: &str) -> Result<Self> {
        Ok(Self {
            description: AccessFile::parse(name.to_owned(), text, root, None)?.description,
            root: root.to_owned(),
        })
    }

    /// The names and paths of the buckets.
    pub(super) fn buckets(&self) -> impl Iterator<Item = (&str, String)> {
        self.description.buckets.keys().map(|name| (name.as_str(), join_path(&self.root, name)))
    }

    /// Its own principals, and those of `earlier` that the standby still has.
    pub(super) fn principals(&self, earlier: &[&Principals], standby: &Self) -> Principals {
        let (ours, theirs) = (&self.description, &standby.description);
        let users = earlier.iter().flat_map(|it| &it.users).filter(|name| theirs.users.contains_key(*name));
        let keys = earlier.iter().flat_map(|it| &it.keys).filter(|id| theirs.keys.contains_key(*id));
        Principals {
            users: users.chain(ours.users.keys()).cloned().collect(),
            keys: keys.chain(ours.keys.keys()).cloned().collect(),
        }
    }

    /// An export omits the settings that are off. They are spelled out here, because `apply` leaves some omitted ones as they are.
    fn with_defaults_spelled_out(&self) -> Description {
        let mut all = self.description.clone();
        for user in all.users.values_mut() {
            user.disabled.get_or_insert_default();
            user.expires.get_or_insert_default();
            user.directory.get_or_insert_default();
        }
        for key in all.keys.values_mut() {
            key.user.get_or_insert_default();
            key.expires.get_or_insert_default();
        }
        for bucket in all.buckets.values_mut() {
            bucket.is_private.get_or_insert_default();
        }
        all
    }

    /// Plans without the entries that the standby can't take, and says why it can't.
    async fn plan_without_conflicts(
        &self,
        standby: &Gfs,
        mut wanted: Description,
    ) -> Result<(Option<Plan>, Vec<String>)> {
        let (cluster, mut refused) =
            (Box::pin(Cluster::read(standby, &self.root, Some(&wanted))).await?, Vec::new());
        for _ in 0..PLANS_MAX {
            let conflicts = match Plan::new(&wanted, &cluster, LeftOut::TurnOff) {
                Ok(plan) => return Ok((Some(plan), refused)),
                Err(conflicts) => conflicts,
            };
            for Conflict { subject, text, .. } in conflicts {
                refused.push(format!("{subject}: {text}"));
                match subject {
                    Subject::Cluster => (wanted.private_buckets, wanted.share_links) = (None, None),
                    Subject::User(name) => drop(wanted.users.remove(&name)),
                    Subject::Key(id) => drop(wanted.keys.remove(&id)),
                    Subject::Bucket(name) => drop(wanted.buckets.remove(&name)),
                }
            }
        }
        Ok((None, refused))
    }

    /// What a promotion could not apply now.
    pub(super) async fn find_obstacles(&self, standby: &Gfs) -> Result<Vec<String>> {
        let mut wanted = self.with_defaults_spelled_out();
        // The promotion sets these before it fills the directories.
        for bucket in wanted.buckets.values_mut() {
            (bucket.versioning, bucket.lock) = (None, None);
        }
        Ok(self.plan_without_conflicts(standby, wanted).await?.1)
    }

    async fn remove_former_users(&self, standby: &Gfs, principals: &Principals) -> Result<()> {
        let present = Self::read(standby, "/", &[]).await?.description.users;
        for name in principals
            .users
            .iter()
            .filter(|name| !self.description.users.contains_key(*name) && present.contains_key(*name))
        {
            standby.admin().remove_user(name).await.if_found()?;
        }
        Ok(())
    }

    /// A confined user has to wait for its directory.
    pub(super) async fn apply_users(&self, standby: &Gfs, principals: &Principals) -> Result<()> {
        self.remove_former_users(standby, principals).await?;
        let mut users = self.with_defaults_spelled_out().users;
        users.retain(|_, user| user.directory == Some(None));
        match self.plan_without_conflicts(standby, Description { users, ..Description::default() }).await?.0 {
            Some(plan) => plan.carry_out(standby).await,
            None => Ok(()),
        }
    }

    /// Takes away what the standby allows and the primary doesn't, before the standby gets the data.
    pub(super) async fn close(&self, standby: &Gfs, principals: &Principals) -> Result<()> {
        self.remove_former_users(standby, principals).await?;
        let has_root = standby.exists(&self.root).await?;
        let present =
            Box::pin(Cluster::read(standby, if has_root { &self.root } else { "/" }, None)).await?.describe();
        let mut has_changed = false;
        for (id, key) in present.keys.iter().filter(|(id, _)| principals.keys.contains(*id)) {
            if self.description.keys.get(id) != Some(key) {
                keys::remove(standby, id).await.if_found()?;
                has_changed = true;
            }
        }
        for (name, path) in self.buckets().filter(|_| has_root) {
            let limits =
                |all: &Description| all.buckets.get(name).map(|bucket| (bucket.policy.clone(), bucket.block));
            if limits(&present).is_some_and(|old| Some(old) != limits(&self.description)) {
                self.narrow(standby, name, &standby.attributes(path).await?).await?;
                has_changed = true;
            }
        }
        if has_changed {
            tokio::time::sleep(GATEWAYS_FORGET_AFTER).await;
        }
        Ok(())
    }

    /// Gives a directory those settings of a bucket that take rights away. It need not have the bucket's name yet.
    pub(super) async fn narrow(&self, standby: &Gfs, name: &str, directory: &Attributes) -> Result<()> {
        let Some(bucket) = self.description.buckets.get(name) else { return Ok(()) };
        let settings = [
            Setting::Policy(bucket.policy.clone().unwrap_or_default()),
            Setting::Block(bucket.block.unwrap_or_default()),
        ];
        Ok(Box::pin(bucket_configuration::narrow(standby, name, directory, &settings)).await?)
    }

    /// Returns why some entries could not be applied.
    pub(super) async fn apply(&self, standby: &Gfs) -> Result<Vec<String>> {
        let (plan, refused) = self.plan_without_conflicts(standby, self.with_defaults_spelled_out()).await?;
        if let Some(plan) = plan {
            plan.carry_out(standby).await?;
        }
        Ok(refused)
    }
}
