//! Decides which process may run as which chunkserver. A copy of a data directory contains the same server id
//! as the original. If two live processes use one id, the registered one stays and the other is refused.

use std::collections::BTreeMap;
use std::time::Duration;

use gfs_proto::cache::BoundedCache;
use gfs_proto::id::ServerId;
use gfs_proto::time::Moment;

use super::SILENCE;
use super::server_table::ServerTable;

/// Random bytes that a chunkserver draws when its process starts.
pub(crate) type BootId = [u8; 16];

/// If a registered process still sends messages this long after another process asked to run as the same server, the
/// registered process is alive. Messages that arrive sooner may have been sent before the process died.
const PROOF: Duration = Duration::from_secs(1);
const _: () = assert!(PROOF.as_millis() < SILENCE.as_millis());
/// Maximum number of other processes that are remembered for one server.
const OTHERS_MAX: usize = 16;

/// The answer to a process that wants to run as a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Admission {
    Admitted,
    /// Another process may still run as this server, at this address: try again.
    Wait(String),
    /// Another process runs as this server, at this address.
    Refused(String),
}

#[derive(Debug, Default)]
pub(crate) struct Processes(BTreeMap<ServerId, ServerProcesses>);

/// The processes that want to run as one chunkserver.
#[derive(Debug)]
struct ServerProcesses {
    /// The registered process.
    boot: BootId,
    /// Other processes that want to register, and since when.
    waiting: BoundedCache<BootId, Moment, OTHERS_MAX>,
    /// The previous process at the same address, which the registered one has replaced.
    replaced: Option<BootId>,
    refused: BoundedCache<BootId, (), OTHERS_MAX>,
}

impl ServerProcesses {
    fn new(boot: BootId) -> Self {
        Self { boot, waiting: BoundedCache::default(), replaced: None, refused: BoundedCache::default() }
    }

    /// Notes that a process waits, and returns since when.
    fn note_waiting(&mut self, boot: BootId, now: Moment) -> Moment {
        *self.waiting.get_or_insert_with(boot, || now)
    }

    fn refuse(&mut self, boot: BootId) {
        self.refused.insert(boot, ());
    }
}

impl Processes {
    /// Decides whether a process may register as a server.
    pub(crate) fn admit_process(
        &mut self,
        servers: &ServerTable,
        id: ServerId,
        boot: BootId,
        address: &str,
        now: Moment,
    ) -> Admission {
        let registered = servers.get(&id).filter(|server| server.is_alive(now));
        let Some(server) = registered else {
            self.0.insert(id, ServerProcesses::new(boot));
            return Admission::Admitted;
        };
        let processes = self.0.entry(id).or_insert_with(|| ServerProcesses::new(boot));
        if processes.boot == boot {
            return Admission::Admitted;
        }
        if processes.refused.peek(&boot).is_some() {
            return Admission::Refused(server.address.clone());
        }
        if processes.replaced == Some(boot) {
            // One request proves nothing: the process may have sent it just before it ended.
            if now < processes.note_waiting(boot, now).plus(PROOF) {
                return Admission::Wait(server.address.clone());
            }
            // The original process is still alive, so the process that replaced it runs on a copied directory.
            processes.waiting.remove(&boot);
            processes.refuse(processes.boot);
            (processes.boot, processes.replaced) = (boot, None);
            return Admission::Admitted;
        }
        if server.address == address {
            // A restart: the new process has bound the address, so the old one has ended.
            processes.replaced = Some(std::mem::replace(&mut processes.boot, boot));
            return Admission::Admitted;
        }
        let since = processes.note_waiting(boot, now);
        if server.last_heard >= since.plus(PROOF) {
            processes.waiting.remove(&boot);
            processes.refuse(boot);
            return Admission::Refused(server.address.clone());
        }
        Admission::Wait(server.address.clone())
    }

    /// The process that is registered under a server's id.
    pub(crate) fn registered_boot_id(&self, id: ServerId) -> Option<BootId> {
        self.0.get(&id).map(|processes| processes.boot)
    }

    /// Restarts the wait of every process that wants to register. Called after a pause of this master, during
    /// which the registered processes could not prove that they are alive.
    pub(super) fn restart_admission_waits(&mut self) {
        self.0.values_mut().for_each(|processes| processes.waiting.clear());
    }
}

#[cfg(test)]
mod tests {
    use gfs_proto::id::Epoch;

    use super::*;
    use crate::cluster::Cluster;
    use crate::cluster::{DiskSpace, Registration};

    const SERVER: ServerId = ServerId::from_raw(1);

    /// The master at which the processes register.
    struct Master(Cluster);

    impl Master {
        /// Process `boot` tries to register as server 1. The number `boot` is also its epoch.
        fn register(&mut self, boot: u8, address: &str, millis: u64) -> Admission {
            let now = Moment::from_start(Duration::from_millis(millis));
            let admission = self.0.processes.admit_process(&self.0.servers, SERVER, [boot; 16], address, now);
            if admission == Admission::Admitted {
                let (address, epoch) = (address.to_owned(), Epoch::from_raw(boot.into()));
                self.0.register(SERVER, Registration { address, rack: String::new(), epoch }, now);
            }
            admission
        }
        /// Sends a heartbeat of a process; returns whether that process is the registered one.
        fn beat(&mut self, boot: u8, millis: u64) -> bool {
            let now = Moment::from_start(Duration::from_millis(millis));
            self.0.servers.record_heartbeat(SERVER, Epoch::from_raw(boot.into()), DiskSpace::default(), now)
        }
    }

    fn at_a() -> String {
        "a:1".to_owned()
    }

    #[test]
    fn registered_process_stays_when_a_second_one_starts() {
        let mut master = Master(Cluster::default());
        assert_eq!(master.register(1, "a:1", 0), Admission::Admitted);
        assert_eq!(master.register(2, "b:1", 100), Admission::Wait(at_a()));
        // Only a heartbeat at least 1 s after process 2 asked proves that process 1 is alive.
        assert!(master.beat(1, 900));
        assert_eq!(master.register(2, "b:1", 1000), Admission::Wait(at_a()));
        assert!(master.beat(1, 1400));
        assert_eq!(master.register(2, "b:1", 1500), Admission::Refused(at_a()));
        assert_eq!(master.register(2, "b:1", 1600), Admission::Refused(at_a()), "process 2 stays refused");
        assert!(master.beat(1, 1700));
    }

    #[test]
    fn moved_server_registers_when_its_old_process_is_silent() {
        let mut master = Master(Cluster::default());
        master.register(1, "a:1", 0);
        assert!(master.beat(1, 500));
        for millis in [1000, 2000, 3000] {
            assert_eq!(master.register(2, "b:1", millis), Admission::Wait(at_a()));
        }
        assert_eq!(master.register(2, "b:1", 3500), Admission::Admitted);
        assert!(master.beat(2, 3600));
    }

    #[test]
    fn a_restart_at_the_same_address_registers_at_once() {
        let mut master = Master(Cluster::default());
        master.register(1, "a:1", 0);
        assert_eq!(master.register(2, "a:1", 100), Admission::Admitted);
        assert_eq!(master.register(3, "a:1", 200), Admission::Admitted);
    }

    #[test]
    fn late_request_of_the_ended_process_does_not_stop_the_restarted_one() {
        let mut master = Master(Cluster::default());
        master.register(1, "a:1", 0);
        master.register(2, "a:1", 100);
        master.register(1, "a:1", 2000);
        assert_eq!(master.register(2, "a:1", 2100), Admission::Admitted);
    }

    #[test]
    fn original_process_wins_over_a_clone_of_its_machine() {
        let mut master = Master(Cluster::default());
        master.register(1, "a:1", 0);
        // Process 2 runs on a clone of the whole machine, so it announces the same address.
        assert_eq!(master.register(2, "a:1", 100), Admission::Admitted);
        assert!(!master.beat(1, 300), "process 1 has to register again");
        assert_eq!(master.register(1, "a:1", 310), Admission::Wait(at_a()));
        assert_eq!(master.register(1, "a:1", 1310), Admission::Admitted);
        assert!(!master.beat(2, 1500));
        assert_eq!(master.register(2, "a:1", 1510), Admission::Refused(at_a()));
        assert!(master.beat(1, 1600));
    }
}
