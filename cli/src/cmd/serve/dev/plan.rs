//! The servers of a dev cluster: their number, names, addresses and command lines. Saved in `DIR/dev.json`,
//! so that the same directory always starts the same cluster.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use gfs_proto::size::REPLICATION_DEFAULT;
use serde::{Deserialize, Serialize};

use crate::args;
use crate::config::parse_chunk_size;
use crate::exit::usage_error;
use crate::values::data_directories::Directories;

const PLAN_FILE: &str = "dev.json";
/// Maximum number of servers of one kind, because of the memory they need.
const SERVERS_MAX: u16 = 64;
/// With five masters each, the volumes stay below that limit.
const VOLUMES_MAX: u16 = 12;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterPlan {
    pub(crate) masters: u16,
    pub(crate) shadows: u16,
    pub(crate) chunkservers: u16,
    pub(crate) port: u16,
    pub(crate) chunk_bytes: u64,
    /// Whether the cluster requires tokens and certificates. Not saved if false: older releases refuse the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) closed: bool,
    /// Not saved if zero, for the same reason.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) volumes: u16,
}

fn is_zero(count: &u16) -> bool {
    *count == 0
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Master,
    Shadow,
    Chunkserver,
    /// The S3 gateway. It is not part of the plan: `s3.rs` starts it.
    Gateway,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Server {
    pub(crate) role: Role,
    pub(crate) name: String,
    pub(crate) address: String,
    /// The path of the volume whose master it is.
    pub(crate) volume: Option<String>,
    /// The arguments of `gfs`.
    pub(crate) arguments: Vec<OsString>,
}

impl ClusterPlan {
    /// Merges the flags, the plan saved in the directory, and the defaults.
    pub(crate) fn from_flags_and_saved(flags: &args::Dev, dir: &Path) -> Result<Self> {
        let saved = Self::load(dir)?;
        let default = Self {
            masters: 3,
            shadows: 1,
            chunkservers: 4,
            port: 7000,
            chunk_bytes: 64 << 20,
            closed: false,
            volumes: 0,
        };
        let base = saved.clone().unwrap_or(default);
        let plan = Self {
            masters: flags.masters.unwrap_or(base.masters),
            shadows: flags.shadows.unwrap_or(base.shadows),
            chunkservers: flags.chunkservers.unwrap_or(base.chunkservers),
            port: flags.port.unwrap_or(base.port),
            chunk_bytes: flags.chunk_size.unwrap_or(base.chunk_bytes),
            closed: flags.closed || base.closed,
            volumes: flags.volumes.unwrap_or(base.volumes),
        };
        plan.validate()?;
        if let Some(saved) = saved {
            plan.check_compatible_with(&saved, dir)?;
        }
        Ok(plan)
    }

    pub(crate) fn is_saved(dir: &Path) -> bool {
        dir.join(PLAN_FILE).exists()
    }

    pub(crate) fn validate(&self) -> Result<()> {
        if ![1, 3, 5].contains(&self.masters) {
            return Err(usage_error(format!("--masters {}: use 1, 3 or 5", self.masters)));
        }
        if self.shadows > SERVERS_MAX || self.chunkservers > SERVERS_MAX {
            return Err(usage_error(format!("--shadows and --chunkservers can be at most {SERVERS_MAX}")));
        }
        if self.volumes > VOLUMES_MAX {
            return Err(usage_error(format!("--volumes can be at most {VOLUMES_MAX}")));
        }
        if self.port == 0 || self.port.checked_add(self.servers_count()).is_none() {
            return Err(usage_error(format!(
                "--port {}: the servers need {} consecutive ports, so choose a lower one",
                self.port,
                self.servers_count()
            )));
        }
        parse_chunk_size(self.chunk_bytes)?;
        Ok(())
    }

    /// Only the number of chunkservers can change: masters know each other by address, and the chunk size is fixed.
    fn check_compatible_with(&self, saved: &Self, dir: &Path) -> Result<()> {
        if self.closed && !saved.closed {
            return Err(usage_error(format!(
                "the cluster in {} was made without --secured: use another --dir, or secure it with `gfs access`",
                dir.display()
            )));
        }
        for (flag, wanted, fixed) in [
            ("--masters", u64::from(self.masters), u64::from(saved.masters)),
            ("--shadows", u64::from(self.shadows), u64::from(saved.shadows)),
            ("--volumes", u64::from(self.volumes), u64::from(saved.volumes)),
            ("--port", u64::from(self.port), u64::from(saved.port)),
            ("--chunk-size", self.chunk_bytes, saved.chunk_bytes),
        ] {
            if wanted != fixed {
                return Err(usage_error(format!(
                    "the cluster in {} was made with {flag} {fixed}, which can't change to {wanted}: leave the flag out, or \
                     use another --dir",
                    dir.display()
                )));
            }
        }
        Ok(())
    }

    fn load(dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(PLAN_FILE);
        match std::fs::read(&path) {
            Ok(bytes) => {
                Self::parse(&bytes).map(Some).with_context(|| format!("can't read {}", path.display()))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| path.display().to_string()),
        }
    }

    fn parse(bytes: &[u8]) -> Result<Self> {
        let plan: Self = serde_json::from_slice(bytes)?;
        plan.validate()?;
        Ok(plan)
    }

    pub(crate) fn save(&self, dir: &Path) -> Result<()> {
        write_atomically(&dir.join(PLAN_FILE), &serde_json::to_vec_pretty(self)?)
    }

    /// Parses any bytes as a plan, and checks that a valid one has a port for each server: for fuzzing.
    #[cfg(test)]
    pub(crate) fn fuzz_parse(bytes: &[u8]) -> Option<Self> {
        let plan = Self::parse(bytes).ok()?;
        let again = serde_json::to_vec(&plan).ok().and_then(|bytes| Self::parse(&bytes).ok());
        assert_eq!(again.as_ref(), Some(&plan));
        let servers = plan.servers(Path::new("no-such-directory"));
        assert!(servers.len() <= 4 * usize::from(SERVERS_MAX));
        let mut ports: Vec<_> = servers.iter().map(|server| server.address.clone()).collect();
        ports.sort();
        ports.dedup();
        assert_eq!(ports.len(), servers.len(), "two servers have the same port");
        Some(plan)
    }

    fn servers_count(&self) -> u16 {
        self.masters * (1 + self.volumes) + self.shadows + self.chunkservers
    }

    fn address(&self, index: u16) -> String {
        format!("127.0.0.1:{}", self.port.saturating_add(index))
    }

    /// Addresses of the masters, without the shadows.
    pub(crate) fn master_addresses(&self) -> Vec<String> {
        (0..self.masters).map(|index| self.address(index)).collect()
    }

    /// Every server, in the order of their ports.
    pub(crate) fn servers(&self, dir: &Path) -> Vec<Server> {
        let roles = [
            (Role::Master, "master", self.masters),
            (Role::Shadow, "shadow", self.shadows),
            (Role::Chunkserver, "chunkserver", self.chunkservers),
        ];
        let named = roles.into_iter().flat_map(|(role, kind, count)| {
            (1..=count).map(move |number| (role, format!("{kind}-{number}")))
        });
        // The masters of volumes come before the chunkservers, whose number can change.
        let first_of_volumes = self.masters + self.shadows;
        let others = first_of_volumes + self.masters * self.volumes..;
        let indexes = (0..first_of_volumes).chain(others);
        let mut servers: Vec<Server> = indexes
            .zip(named)
            .map(|(index, (role, name))| self.server_command(dir, index, role, name))
            .collect();
        let chunkservers = servers.split_off(first_of_volumes.into());
        for volume in 1..=self.volumes {
            servers.extend((1..=self.masters).map(|number| self.volume_master(dir, volume, number)));
        }
        servers.extend(chunkservers);
        servers
    }

    fn volume_master(&self, dir: &Path, volume: u16, number: u16) -> Server {
        let name_of = |number: u16| format!("vol{volume}-master-{number}");
        let (name, path) = (name_of(number), format!("/vol{volume}"));
        let address = self.address(self.masters * volume + self.shadows + number - 1);
        let mut arguments: Vec<OsString> = vec!["master".into(), "--data".into(), dir.join(&name).into()];
        let root_masters = self.master_addresses().join(",");
        arguments
            .extend(["--listen", &address, "--volume", &path, "--join", &root_masters].map(OsString::from));
        if number == 1
            && !(1..=self.masters).any(|any| gfs_master::identity::has_started(&dir.join(name_of(any))))
        {
            arguments.push("--bootstrap".into());
        }
        if self.closed {
            arguments.extend(["--invited".into(), master_invitation(dir).into()]);
        }
        Server { role: Role::Master, name, address, volume: Some(path), arguments }
    }

    /// Whether any master has started before. If so, the cluster exists, and the first master must not create
    /// another one, even if its own directory is lost.
    fn has_cluster(&self, dir: &Path) -> bool {
        (1..=self.masters)
            .any(|number| gfs_master::identity::has_started(&dir.join(format!("master-{number}"))))
    }

    fn server_command(&self, dir: &Path, index: u16, role: Role, name: String) -> Server {
        let address = self.address(index);
        let command = if role == Role::Chunkserver { "chunkserver" } else { "master" };
        let data: PathBuf = dir.join(&name);
        let data = if role == Role::Chunkserver { Directories::escape(&data) } else { data.into_os_string() };
        let mut arguments: Vec<OsString> =
            vec![command.into(), "--data".into(), data, "--listen".into(), address.clone().into()];
        let mut add = |words: &[&str]| arguments.extend(words.iter().map(OsString::from));
        match role {
            Role::Chunkserver => add(&["--masters", &self.master_addresses().join(",")]),
            Role::Master if index == 0 && !self.has_cluster(dir) => {
                add(&["--bootstrap", "--chunk-size", &self.chunk_bytes.to_string()]);
                // A file can't have more replicas than there are chunkservers.
                if (1..REPLICATION_DEFAULT).contains(&self.chunkservers.into()) {
                    add(&["--replication", &self.chunkservers.to_string()]);
                }
            }
            Role::Master | Role::Shadow | Role::Gateway => {
                add(&["--join", &self.master_addresses().join(",")]);
                if role == Role::Shadow {
                    add(&["--shadow"]);
                }
            }
        }
        if self.closed {
            let invitation = chunkserver_invitation(dir).into_os_string();
            if index == 0 {
                arguments.extend(["--invite-file".into(), invitation.clone()]);
            }
            match role {
                Role::Chunkserver => arguments.extend(["--invited".into(), invitation]),
                Role::Master if index == 0 && !self.has_cluster(dir) => arguments.push("--closed".into()),
                Role::Master | Role::Shadow | Role::Gateway => {
                    arguments.extend(["--invited".into(), master_invitation(dir).into()]);
                }
            }
        }
        Server { role, name, address, volume: None, arguments }
    }
}

pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> Result<()> {
    gfs_proto::files::replace_file(path, bytes).with_context(|| format!("can't write {}", path.display()))
}

/// Path of the file in which the first master stores the invitation for chunkservers.
fn chunkserver_invitation(dir: &Path) -> PathBuf {
    dir.join("invitation")
}

fn master_invitation(dir: &Path) -> PathBuf {
    dir.join("invitation.master")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(dir: &Path) -> args::Dev {
        args::Dev {
            page: None,
            dir: dir.to_owned(),
            masters: None,
            shadows: None,
            chunkservers: None,
            volumes: None,
            port: None,
            chunk_size: None,
            s3: None,
            closed: false,
            restart: false,
            json: false,
        }
    }

    #[test]
    fn restart_uses_the_saved_plan() {
        let dir = tempfile::tempdir().unwrap();
        let saved = ClusterPlan::from_flags_and_saved(
            &args::Dev { masters: Some(1), port: Some(9000), ..flags(dir.path()) },
            dir.path(),
        );
        let saved = saved.unwrap();
        saved.save(dir.path()).unwrap();
        assert_eq!(ClusterPlan::from_flags_and_saved(&flags(dir.path()), dir.path()).unwrap(), saved);
        let moved = args::Dev { port: Some(9100), ..flags(dir.path()) };
        assert!(
            ClusterPlan::from_flags_and_saved(&moved, dir.path()).unwrap_err().to_string().contains("--port")
        );
        let grown = args::Dev { chunkservers: Some(6), ..flags(dir.path()) };
        assert_eq!(ClusterPlan::from_flags_and_saved(&grown, dir.path()).unwrap().chunkservers, 6);
    }

    #[test]
    fn invalid_plans_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        for bad in [
            args::Dev { masters: Some(2), ..flags(dir.path()) },
            args::Dev { port: Some(65_535), ..flags(dir.path()) },
            args::Dev { chunk_size: Some(1000), ..flags(dir.path()) },
            args::Dev { chunkservers: Some(1000), ..flags(dir.path()) },
            args::Dev { volumes: Some(u16::MAX), ..flags(dir.path()) },
        ] {
            assert!(ClusterPlan::from_flags_and_saved(&bad, dir.path()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn first_master_bootstraps_and_others_join() {
        let plan = ClusterPlan {
            masters: 3,
            shadows: 1,
            chunkservers: 1,
            port: 7000,
            chunk_bytes: 1 << 26,
            closed: false,
            volumes: 0,
        };
        let lines: Vec<String> = plan
            .servers(Path::new("d"))
            .into_iter()
            .map(|server| server.arguments.join(std::ffi::OsStr::new(" ")).into_string().unwrap())
            .collect();
        let all = "127.0.0.1:7000,127.0.0.1:7001,127.0.0.1:7002";
        assert_eq!(
            lines,
            [
                "master --data d/master-1 --listen 127.0.0.1:7000 --bootstrap --chunk-size 67108864 --replication 1"
                    .to_owned(),
                format!("master --data d/master-2 --listen 127.0.0.1:7001 --join {all}"),
                format!("master --data d/master-3 --listen 127.0.0.1:7002 --join {all}"),
                format!("master --data d/shadow-1 --listen 127.0.0.1:7003 --join {all} --shadow"),
                format!("chunkserver --data d/chunkserver-1 --listen 127.0.0.1:7004 --masters {all}"),
            ]
        );
    }
}
