//! Compares snapshots of large trees with the naive model. Random other commands run between the steps of a
//! snapshot.

use gfs_proto::id::{EntryId, RequestId};
use gfs_proto::path::FilePath;
use gfs_proto::time::UnixMs;

use super::against_model::compare;
use crate::lookup::read;
use crate::schema::codec::decode;
use crate::schema::format;
use crate::tests::model::Model;
use crate::tests::script::{World, path};
use crate::{Applied, Command, Outcome, Proposal, Rejected, Table, View};

/// Tells the model which chunks belong to hidden copies, as the state has them.
pub(in crate::tests) fn refresh(world: &World, model: &mut Model) {
    let hidden = |file: u64| !model.knows(EntryId::from_raw(file));
    let rows = world.memory.scan(Table::FileChunk, &[], &format::END, usize::MAX);
    let staged = rows.iter().filter(|(key, _)| hidden(u64::from_be_bytes(key[..8].try_into().unwrap())));
    let staged = staged.map(|(_, handle)| decode::<gfs_proto::id::ChunkHandle>(handle).unwrap().raw());
    model.staged = staged.collect();
}

/// Begins a build. The model checks whether the build may begin, and remembers the tree that is frozen from
/// now on.
pub(in crate::tests) fn begin(
    world: &mut World,
    model: &mut Model,
    source: FilePath,
    target: FilePath,
    request: RequestId,
) {
    let command = Command::BeginSnapshot { source: source.clone(), target: target.clone(), request };
    let proposal = Proposal::internal(UnixMs::from_raw(world.now), command);
    world.last_build = Some(Proposal {
        request: Some(request),
        ..Proposal::internal(
            UnixMs::from_raw(world.now),
            Command::Snapshot { source: source.clone(), target: target.clone() },
        )
    });
    let reply = world.apply(&proposal).reply;
    if !model.sessions.contains_key(&request.client.raw()) {
        // Like every command of an ended session, this one leaves the clock as it is.
        model.index += 1;
        assert_eq!(reply, Err(Rejected::SessionExpired { client: request.client }));
        return;
    }
    tick(world, model);
    if !model.is_open(request) {
        assert_eq!(reply, Err(Rejected::AlreadyAcknowledged { request }));
        return;
    }
    if let Some(build) = &model.build {
        let same = build.request == request;
        let wanted = if same { Ok(Applied::Done {}) } else { Err(Rejected::Frozen { entry: build.source }) };
        assert_eq!(reply, wanted);
        return;
    }
    let allowed = model.may_begin(&source, &target).map(|()| Applied::Done {});
    assert_eq!(reply, allowed);
    if let (Ok(_), Ok(Some(build))) = (reply, read::running_snapshot(&world.memory)) {
        let still = model.tree_of(build.source).unwrap();
        model.next_entry += 1;
        model.build = Some(crate::tests::model::ModelBuild {
            root: build.root,
            source: build.source,
            source_path: source,
            target,
            request,
            began_at: model.now,
            still,
        });
    }
    compare(&world.memory, model);
}

pub(in crate::tests) fn tick(world: &World, model: &mut Model) {
    model.index += 1;
    model.now = model.now.max(world.now);
}

/// Runs one step of the build, if a build is running.
pub(in crate::tests) fn step(world: &mut World, model: &mut Model, limit: u32) {
    let root = model.build.as_ref().map_or(EntryId::from_raw(77), |build| build.root);
    let command = Command::BuildSnapshot { root, limit };
    let reply = world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply;
    tick(world, model);
    model.next_entry = read::counters(&world.memory).unwrap().next_entry.raw();
    let Some(build) = model.build.clone() else {
        assert_eq!(reply, Err(Rejected::NoSuchEntry { entry: root }));
        return;
    };
    match reply {
        Ok(Applied::Built { rows, more: true, still_writable }) => {
            assert!(rows > 0 || still_writable.is_some(), "no step forward");
            if let Some(handle) = still_writable {
                let chunk = &model.chunks[&handle.raw()];
                assert!(
                    chunk.lease.is_some()
                        || chunk.pending.is_some()
                        || model.origins.contains_key(&handle.raw())
                );
            }
            refresh(world, model);
        }
        Ok(Applied::Built { more: false, .. }) => {
            let id_of = |text: &str| read::stat(&world.memory, &path(text)).unwrap().id;
            let answer = model.end(&build, id_of);
            finish(world, model, &build, answer);
        }
        other => panic!("{other:?}"),
    }
    compare(&world.memory, model);
    check_still(model);
}

fn finish(
    world: &World,
    model: &mut Model,
    build: &crate::tests::model::ModelBuild,
    answer: Result<Applied, Rejected>,
) {
    let command = Command::Snapshot { source: build.source_path.clone(), target: build.target.clone() };
    model.answer(build.request, command.tag(), answer);
    model.build = None;
    refresh(world, model);
    assert_eq!(read::running_snapshot(&world.memory), Ok(None));
}

/// Cancels the build: the copy never becomes visible.
pub(in crate::tests) fn abandon(world: &mut World, model: &mut Model) {
    let Some(build) = model.build.clone() else { return };
    let handle = gfs_proto::id::ChunkHandle::from_raw(1);
    let command = Command::AbandonSnapshot { root: build.root, handle };
    let reply = world.apply(&Proposal::internal(UnixMs::from_raw(world.now), command)).reply;
    assert_eq!(reply, Ok(Applied::Built { rows: 0, more: false, still_writable: None }));
    tick(world, model);
    finish(world, model, &build, Err(Rejected::SnapshotCancelled { handle }));
    compare(&world.memory, model);
}

/// The client's request for the last large snapshot, to be sent again.
pub(in crate::tests) fn question(world: &World) -> Option<Proposal> {
    let now = UnixMs::from_raw(world.now);
    world.last_build.clone().map(|question| Proposal { now, ..question })
}

/// Checks that a refusal because of frozen names is justified. The model has no frozen names, so it executes
/// the command: the command must change the frozen tree, or be refused for another reason.
pub(in crate::tests) fn hear(model: &mut Model, proposal: &Proposal, outcome: &Outcome) {
    if let Err(Rejected::NotAFile { entry }) = outcome.reply
        && !model.knows(entry)
    {
        // The entry is a hidden directory, which the model doesn't have.
        model.forced = Some(Rejected::NotAFile { entry });
        return;
    }
    let Err(Rejected::Frozen { entry }) = outcome.reply else { return };
    let build = model.build.as_ref().expect("nothing is being built");
    assert_eq!(entry, build.source);
    let is_own =
        proposal.request == Some(build.request) && matches!(proposal.command, Command::Snapshot { .. });
    let mut other = model.clone();
    let (_, answer) = other.propose(proposal);
    let touched = other.tree_of(entry) != model.tree_of(entry);
    assert!(is_own || answer.is_err() || touched, "{proposal} was refused without reason");
    model.forced = Some(Rejected::Frozen { entry });
}

/// Checks that the tree below the source is unchanged since the build began, unless the source is gone.
pub(in crate::tests) fn check_still(model: &Model) {
    let Some(build) = &model.build else { return };
    if let Some(now) = model.tree_of(build.source) {
        assert_eq!(now, build.still);
    }
}
