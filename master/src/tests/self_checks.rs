//! Faults that exist only in a running master: a stale row in its cache, a command with another result, and shards that
//! the witness has no reports of.

use std::collections::BTreeSet;

use gfs_proto::coding::ShardIndex;
use gfs_proto::id::{ChunkHandle, ChunkVersion, MasterId, ServerId, Uuid};
use gfs_proto::leader::Master as Client;
use gfs_proto::path::FilePath;
use gfs_proto::time::{SystemClock, UnixMs};
use gfs_proto::{net, pb};
use gfs_raft::SpoiledPlace::{Cache, Database};
use gfs_state::lookup::read;
use gfs_state::schema::codec::encode;
use gfs_state::schema::command::CHECKS_LEVEL;
use gfs_state::schema::format::{self, system};
use gfs_state::{Address, CodedForm, Command, Form, Proposal, Table, View, alarm, round};

use super::*;
use crate::leader::self_check::clearance::{Clearance, LoneCheck};
use crate::leader::shared::chunkserver_calls::GarbageReplica;

struct Group(Vec<Master>);

impl Group {
    async fn start() -> Self {
        let (chunk_bytes, trash, session) = (ChunkBytes::DEFAULT, TIMEOUT, crate::SESSION_DEFAULT);
        let first =
            start(StartMode::Bootstrap(BootstrapConfig { chunk_bytes, replication: 3, trash, session }))
                .await;
        let joining = || StartMode::Join { masters: vec![first.address.clone()], shadow: false };
        let (second, third) = (start(joining()).await, start(joining()).await);
        let group = Self(vec![first, second, third]);
        let votes = |master: &Master| group.0.iter().all(|other| other.node.is_voter(master.node.id()));
        until("all vote", async || group.0.iter().all(votes).then_some(())).await;
        until("the version rises", async || group.leader().await.node.require_level(CHECKS_LEVEL).await.ok())
            .await;
        assert_eq!(group.compare().await.faults, [""; 0]);
        group
    }

    async fn leader(&self) -> &Master {
        until("a master leads", async || self.0.iter().find(|master| leads(master))).await
    }

    async fn leader_or_follower(&self, is_leader: bool) -> &Master {
        let leader = self.leader().await.node.id();
        self.0.iter().find(|master| (master.node.id() == leader) == is_leader).unwrap()
    }

    /// Compares all rows of all three masters.
    async fn compare(&self) -> pb::StateComparison {
        let mut ticket = 0;
        until("the comparison ends", async || {
            let channel =
                net::channel(Environment::of_test().net, &self.leader().await.address, TIMEOUT).ok()?;
            let reply =
                Client::new(channel).checks().compare_all(pb::CompareAllRequest { ticket }).await.ok()?;
            let reply = reply.into_inner();
            ticket = if reply.is_done { 0 } else { reply.ticket };
            (reply.is_done && reply.compared_masters.len() == 3).then_some(reply)
        })
        .await
    }

    /// Proposes a command, and waits until all have applied it.
    async fn apply(&self, now: UnixMs, command: Command) {
        let proposal = Proposal::internal(now, command);
        let propose = async || self.leader().await.node.propose(proposal.clone()).await.ok();
        let (index, _) = until("the command is committed", propose).await;
        for master in &self.0 {
            until("all apply it", async || master.node.until_applied(index).await.ok()).await;
        }
    }

    /// Waits until the alarm names this master, and another one leads. Returns the first fault.
    async fn until_accused(&self, odd: MasterId) -> String {
        let alarm = until("the alarm is raised", async || {
            let leader = &self.leader().await.node;
            alarm(&leader.view())
                .unwrap()
                .filter(|alarm| leader.id() != odd && alarm.faults.iter().any(|fault| fault.masters == [odd]))
        });
        alarm.await.faults.remove(0).text
    }

    async fn stop(self) {
        for master in self.0 {
            master.stop.cancel();
            master.running.await.unwrap().unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stale_row_in_a_cache_raises_the_alarm() {
    for is_leader in [false, true] {
        let group = Group::start().await;
        let odd = &group.leader_or_follower(is_leader).await.node;
        odd.spoil(Table::System, &system::MIN_REPLICAS, Some(&encode(&7_u32)), &[Cache]).unwrap();
        group.compare().await;
        let expected = format!("table system, a row of kind 06: stale in the cache of {}", odd.id().name());
        assert_eq!(group.until_accused(odd.id()).await, expected);
        group.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn command_with_another_result_raises_the_alarm() {
    for is_leader in [false, true] {
        let group = Group::start().await;
        let odd = &group.leader_or_follower(is_leader).await.node;
        // The odd master finds its clock advanced already, and doesn't write it. Afterwards all rows are equal.
        let later = odd.date().await.plus(Duration::from_secs(3600));
        odd.spoil(Table::System, &system::CLOCK, Some(&encode(&later)), &[Database, Cache]).unwrap();
        group.apply(later, Command::SetMinReplicas { replicas: 1 }).await;
        let faults = group.compare().await.faults;
        assert!(faults.iter().any(|fault| fault.starts_with("the results of log entries")), "{faults:?}");
        group.until_accused(odd.id()).await;
        group.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn rounds_reach_a_late_row_without_being_asked() {
    let group = Group::start().await;
    let file = |number| {
        let at = Address::from(&FilePath::parse(&format!("/f{number}")).unwrap());
        let (handle, members, changes) = Default::default();
        gfs_state::Framed(gfs_state::SmallFile { at, id: None, length: 0, handle, members, changes })
    };
    // Several pages of entries and of names.
    for first in (0..1280).step_by(64) {
        group
            .apply(UnixMs::default(), Command::PublishAll { files: (first..first + 64).map(file).collect() })
            .await;
    }
    let comparison = group.compare().await;
    assert!(comparison.rows > 2560 && comparison.faults.is_empty(), "{comparison:?}");
    let ended = round(&group.leader().await.node.view()).unwrap().last_ended_at;
    assert!(ended.is_some());
    let odd = &group.leader_or_follower(false).await.node;
    let key = format::name_key(gfs_proto::id::EntryId::ROOT, "f999");
    assert!(odd.view().get(Table::Name, &key).is_some());
    odd.spoil(Table::Name, &key, None, &[Database, Cache]).unwrap();
    let fault = group.until_accused(odd.id()).await;
    assert!(fault.contains("name") && !fault.contains("f999"), "{fault}");
    group.stop().await;
}

/// Commands that store a file on the first of three chunkservers, and then code it.
fn commands_of_coded_file(handle: ChunkHandle) -> Vec<Command> {
    let register = |number| Command::RegisterServer {
        uuid: Uuid::from_bytes([number; 16]),
        address: format!("127.0.0.{number}:0"),
        rack: String::new(),
    };
    let source = ChunkVersion::from_raw(1);
    let shards = ShardIndex::all().zip((1..=3).map(ServerId::from_raw)).collect();
    let coded = CodedForm {
        code: "2+1".parse().unwrap(),
        length: 9,
        source,
        description: Default::default(),
        shards,
    };
    let (at, members) = (Address::from(&FilePath::parse("/f").unwrap()), vec![ServerId::from_raw(1)]);
    let (condition, changes, taken_back) = Default::default();
    let coding = [
        Command::OpenDrafts { count: 1, given_up: Vec::new() },
        Command::Publish { at, replace: false, condition, length: 9, handle, members, changes },
        Command::PrepareForm { handle, expected_version: source, form: Form::Shards { coded, taken_back } },
        Command::ConfirmGrant { handle, version: source.next(), lease_expires_at: UnixMs::default() },
    ];
    (1..=3).map(register).chain(coding).collect()
}

// Guard complete_on_one_opinion.
#[tokio::test(start_paused = true)]
async fn witness_without_reports_of_the_shards_keeps_the_replica() {
    let group = Group::start().await;
    let handle = read::next_chunk_handle(&group.leader().await.node.view()).unwrap();
    for command in commands_of_coded_file(handle) {
        group.apply(UnixMs::default(), command).await;
    }
    let garbage = vec![GarbageReplica { handle, version: ChunkVersion::from_raw(1) }];
    let (clock, lone) = (SystemClock::new(), LoneCheck::default());
    let cleared = async |with_shards: BTreeSet<ChunkHandle>| {
        until("a witness answers", async || {
            let clearance = Clearance::new(&group.leader().await.node, &clock, &lone);
            clearance.confirm(ServerId::from_raw(1), garbage.clone(), &with_shards).await.ok()
        })
        .await
    };
    assert_eq!(cleared(BTreeSet::new()).await, garbage, "the rows alone allow the deletion");
    assert_eq!(cleared(BTreeSet::from([handle])).await, []);
    group.stop().await;
}
