//! Turns the records of call logs into the steps of a replay. Ids in steps are still those of the logged cluster.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::PathBuf;

use anyhow::Result;
use gfs_proto::call_log::{CallRecord, Gaps, MergedRecords};
use gfs_proto::pb;
use gfs_proto::size::{ChunkBytes, PAYLOAD_BYTES_MAX};
use prost::Message;

/// What a client has done. The calls of the first release become those of today.
#[derive(Clone, Debug)]
pub(super) enum Action {
    Look(pb::LookRequest),
    Browse(pb::BrowseRequest),
    Find(pb::FindRequest),
    Usage(pb::UsageRequest),
    ListExtended(pb::ListExtendedRequest),
    Make(pb::MakeRequest),
    Publish(pb::PublishRequest),
    Link(pb::LinkRequest),
    Remove(pb::RemoveRequest),
    Move(pb::MoveRequest),
    Change(pb::ChangeRequest),
    SetExtended(pb::SetExtendedRequest),
    Snapshot(pb::SnapshotRequest),
    Undelete(pb::UndeleteRequest),
    Expedite(pb::ExpediteRequest),
    OnFile(u64, FileAction),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FileAction {
    /// Also an append, at the offset that it got.
    Write {
        offset: u64,
        length: u64,
    },
    Read {
        offset: u64,
        length: u64,
    },
    /// The whole content of a small file.
    Fill {
        length: u64,
    },
    Truncate {
        length: u64,
    },
    Settle,
    Hold,
    Release,
}

#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) call: String,
    pub(super) began_us: u64,
    pub(super) ended_us: u64,
    pub(super) action: Action,
    /// The name of the error that a lookup got; empty after a success.
    pub(super) error: String,
    /// The entries of the reply, each with its path below the address of the request.
    pub(super) found: Vec<(String, pb::Attributes)>,
}

#[derive(Debug, Default)]
pub(super) struct Script {
    /// By their beginnings.
    pub(super) steps: Vec<Step>,
    pub(super) chunk_bytes: u64,
    /// Numbers of calls by the reason why they are left out.
    pub(super) skipped: BTreeMap<&'static str, u64>,
    pub(super) gaps: Gaps,
}

const NOT_REPLAYED: &str = "of servers and operators, or made anew by the replay";
/// The errors of lookups that depend only on the tree.
const ERRORS_OF_THE_TREE: [&str; 3] = ["NotFound", "NotADirectory", "IsADirectory"];

/// The position of a chunk, from the moment at which a master told it.
#[derive(Clone, Copy)]
struct ChunkPlace {
    told_us: u64,
    file: u64,
    index: u32,
}

#[derive(Default)]
struct Reader {
    script: Script,
    places: HashMap<u64, Vec<ChunkPlace>>,
    /// The requests that have succeeded: whether each is a data frame, its client, and its number.
    done: HashSet<(bool, u64, u64)>,
}

impl Script {
    pub(super) fn read(paths: &[PathBuf]) -> Result<Self> {
        let mut reader = Reader::default();
        let mut records = MergedRecords::open(paths)?;
        let mut frames = Vec::new();
        while let Some(record) = records.next_record()? {
            if ["Write", "Append", "Read"].contains(&record.call.as_str()) {
                frames.push(record);
            } else {
                let added = reader.add_call(&record);
                reader.count_if_skipped(added);
            }
        }
        let chunk_bytes = ChunkBytes::parse(reader.script.chunk_bytes).unwrap_or(ChunkBytes::DEFAULT);
        reader.script.chunk_bytes = chunk_bytes.raw().into();
        for record in frames {
            let added = reader.add_frame(&record);
            reader.count_if_skipped(added);
        }
        reader.script.steps.sort_by_key(|step| step.began_us);
        Ok(Self { gaps: records.gaps(), ..reader.script })
    }
}

fn request_of<M: Message + Default>(record: &CallRecord) -> Result<M, &'static str> {
    record.request.clone().and_then(|bytes| M::decode(bytes).ok()).ok_or("whose request is not in the log")
}

fn reply_of<M: Message + Default>(record: &CallRecord) -> M {
    record.reply.clone().and_then(|bytes| M::decode(bytes).ok()).unwrap_or_default()
}

/// The first field of every change.
#[derive(Clone, PartialEq, Message)]
struct Identified {
    #[prost(message, optional, tag = "1")]
    request: Option<pb::RequestId>,
}

pub(super) fn at_path(path: &str) -> Option<pb::Address> {
    Some(pb::Address { base: 0, path: path.to_owned(), follow: false })
}

pub(super) fn found_itself(file: Option<pb::Attributes>) -> Vec<(String, pb::Attributes)> {
    file.into_iter().map(|file| (String::new(), file)).collect()
}

pub(super) fn found_in_listing(reply: pb::BrowseReply) -> Vec<(String, pb::Attributes)> {
    reply.files.into_iter().map(|file| (file.name.clone(), file)).collect()
}

pub(super) fn found_in_search(reply: pb::FindReply) -> Vec<(String, pb::Attributes)> {
    // A directory that the user could not enter is no match, and the replay has no permissions.
    reply
        .found
        .into_iter()
        .filter(|found| !found.closed)
        .filter_map(|found| Some((found.path, found.file?)))
        .collect()
}

pub(super) fn attributes_of(entry: pb::Entry) -> pb::Attributes {
    // Both enums give files and directories the same numbers.
    pb::Attributes { id: entry.id, kind: entry.kind, name: entry.name, ..Default::default() }
}

impl Reader {
    fn count_if_skipped(&mut self, added: Result<(), &'static str>) {
        if let Err(why) = added {
            *self.script.skipped.entry(why).or_default() += 1;
        }
    }

    fn push(&mut self, record: &CallRecord, action: Action, found: Vec<(String, pb::Attributes)>) {
        let (began_us, ended_us) = (record.began_us, record.began_us.saturating_add(record.took_us));
        self.script.steps.push(Step {
            call: record.call.clone(),
            began_us,
            ended_us,
            action,
            error: record.error.clone(),
            found,
        });
    }

    fn place_chunk(&mut self, record: &CallRecord, handle: u64, file: u64, index: u32) {
        let told_us = record.began_us.saturating_add(record.took_us);
        let places = self.places.entry(handle).or_default();
        if places.last().is_none_or(|last| (last.file, last.index) != (file, index)) {
            places.push(ChunkPlace { told_us, file, index });
        }
    }

    fn check_is_new(&mut self, is_frame: bool, id: Option<pb::RequestId>) -> Result<(), &'static str> {
        let is_new = id.is_none_or(|id| self.done.insert((is_frame, id.client, id.sequence)));
        if is_new { Ok(()) } else { Err("that were repeated") }
    }

    fn add_call(&mut self, record: &CallRecord) -> Result<(), &'static str> {
        if !["Files/", "Drafts/", "Master/"].iter().any(|service| record.call.starts_with(service)) {
            return Err(NOT_REPLAYED);
        }
        let has_failed = !record.error.is_empty();
        if (!has_failed || ERRORS_OF_THE_TREE.contains(&record.error.as_str())) && self.add_lookup(record)? {
            return Ok(());
        }
        if has_failed {
            return Err("that had failed");
        }
        self.note_places_and_chunk_size(record)?;
        let id = match record.call.as_str() {
            "Files/MoveIf" => {
                request_of::<pb::MoveIfRequest>(record)?.move_request.and_then(|inner| inner.request)
            }
            _ => request_of::<Identified>(record).ok().and_then(|change| change.request),
        };
        if record.call == "Drafts/PublishAll" {
            self.check_is_new(false, id)?;
            let files = request_of::<pb::PublishAllRequest>(record)?.files;
            let made = files.into_iter().zip(reply_of::<pb::PublishAllReply>(record).files);
            made.filter(|(_, reply)| reply.file.is_some())
                .for_each(|(file, reply)| self.add_published(record, file, reply));
            return Ok(());
        }
        if record.call == "Files/ChangeAll" {
            self.check_is_new(false, id)?;
            let parts = request_of::<pb::ChangeAllRequest>(record)?.parts;
            let made = parts.into_iter().zip(reply_of::<pb::ChangeAllReply>(record).files);
            made.filter(|(_, reply)| reply.file.is_some())
                .for_each(|(part, reply)| self.push(record, Action::Change(part), found_itself(reply.file)));
            return Ok(());
        }
        let action = change_of(record)?;
        self.check_is_new(false, id)?;
        if let Action::Publish(file) = action {
            self.add_published(record, file, reply_of(record));
        } else if record.call.starts_with("Master/") {
            self.push(
                record,
                action,
                found_itself(reply_of::<pb::EntryReply>(record).entry.map(attributes_of)),
            );
        } else {
            self.push(record, action, found_itself(reply_of::<pb::FileReply>(record).file));
        }
        Ok(())
    }

    fn add_published(&mut self, record: &CallRecord, file: pb::PublishRequest, reply: pb::FileReply) {
        reply.file.iter().for_each(|made| self.place_chunk(record, file.handle, made.id, 0));
        self.push(record, Action::Publish(file), found_itself(reply.file));
    }

    fn add_look(&mut self, record: &CallRecord, look: pb::LookRequest, reply: pb::FileReply) {
        if let Some(file) = &reply.file {
            reply
                .chunks
                .iter()
                .for_each(|chunk| self.place_chunk(record, chunk.handle, file.id, chunk.index));
        }
        self.push(record, Action::Look(look), found_itself(reply.file));
    }

    /// Returns whether the call is a lookup.
    fn add_lookup(&mut self, record: &CallRecord) -> Result<bool, &'static str> {
        match record.call.as_str() {
            "Files/Look" => self.add_look(record, request_of(record)?, reply_of(record)),
            "Files/LookAll" => {
                let lookups = request_of::<pb::LookAllRequest>(record)?.lookups;
                for (look, result) in lookups.into_iter().zip(reply_of::<pb::LookAllReply>(record).results) {
                    // The log has no errors of parts.
                    result.found.into_iter().for_each(|reply| self.add_look(record, look.clone(), reply));
                }
            }
            "Files/Browse" => {
                self.push(record, Action::Browse(request_of(record)?), found_in_listing(reply_of(record)))
            }
            "Files/Find" => {
                self.push(record, Action::Find(request_of(record)?), found_in_search(reply_of(record)))
            }
            "Files/Usage" => self.push(record, Action::Usage(request_of(record)?), Vec::new()),
            "Files/ListExtended" => self.push(record, Action::ListExtended(request_of(record)?), Vec::new()),
            "Master/Stat" => {
                let pb::StatRequest { path, id, .. } = request_of(record)?;
                let at = Some(pb::Address {
                    base: id,
                    path: if id == 0 { path } else { "/".into() },
                    follow: true,
                });
                let found = found_itself(reply_of::<pb::EntryReply>(record).entry.map(attributes_of));
                self.push(record, Action::Look(pb::LookRequest { at, ..Default::default() }), found);
            }
            "Master/List" => {
                let pb::ListRequest { path, after, limit, .. } = request_of(record)?;
                let files =
                    reply_of::<pb::ListReply>(record).entries.into_iter().map(attributes_of).collect();
                let browse = pb::BrowseRequest { at: at_path(&path), after, limit, ..Default::default() };
                self.push(
                    record,
                    Action::Browse(browse),
                    found_in_listing(pb::BrowseReply { files, ..Default::default() }),
                );
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn note_places_and_chunk_size(&mut self, record: &CallRecord) -> Result<(), &'static str> {
        let mut note_size = |bytes: u32| self.script.chunk_bytes = self.script.chunk_bytes.max(bytes.into());
        match record.call.as_str() {
            "Master/Leader" => note_size(reply_of::<pb::LeaderReply>(record).chunk_bytes),
            "Master/OpenSession" => note_size(reply_of::<pb::OpenSessionReply>(record).chunk_bytes),
            "Master/AddChunk" => {
                let pb::AddChunkReply { index, lease, .. } = reply_of(record);
                self.place_chunk(
                    record,
                    lease.unwrap_or_default().handle,
                    request_of::<pb::AddChunkRequest>(record)?.file,
                    index,
                );
            }
            "Master/FindLease" => {
                let pb::FindLeaseRequest { file, index, .. } = request_of(record)?;
                self.place_chunk(
                    record,
                    reply_of::<pb::FindLeaseReply>(record).lease.unwrap_or_default().handle,
                    file,
                    index,
                );
            }
            "Master/Locate" => {
                let file = request_of::<pb::LocateRequest>(record)?.file;
                let chunks = reply_of::<pb::LocateReply>(record).chunks;
                chunks.iter().for_each(|chunk| self.place_chunk(record, chunk.handle, file, chunk.index));
            }
            "Drafts/PublishInto" => {
                let pb::PublishIntoRequest { file, handle, .. } = request_of(record)?;
                self.place_chunk(record, handle, file, 0);
            }
            _ => {}
        }
        Ok(())
    }

    fn add_frame(&mut self, record: &CallRecord) -> Result<(), &'static str> {
        if !record.error.is_empty() {
            return Err("that had failed");
        }
        // Snapshots share chunks, so a chunk belongs to the file for which a master told it last.
        let places = self.places.get(&record.handle).map(Vec::as_slice).unwrap_or_default();
        let place = places.iter().rfind(|place| place.told_us <= record.began_us).or(places.first());
        let place = *place.ok_or("about chunks whose files the masters' logs don't name")?;
        let start = u64::from(place.index) * self.script.chunk_bytes;
        let action = if record.call == "Read" {
            FileAction::Read {
                offset: start + u64::from(record.offset),
                length: record.reply_bytes.min(PAYLOAD_BYTES_MAX.into()),
            }
        } else {
            let meta: pb::WriteMeta = request_of(record)?;
            let length =
                Some(meta.length.min(PAYLOAD_BYTES_MAX)).filter(|length| *length > 0).ok_or(NOT_REPLAYED)?;
            self.check_is_new(true, meta.request)?;
            let offset = if record.call == "Append" {
                reply_of::<pb::WriteReplyMeta>(record).offset
            } else {
                record.offset
            };
            FileAction::Write { offset: start + u64::from(offset), length: length.into() }
        };
        // The clock of a chunkserver may be behind that of the master.
        let record = CallRecord { began_us: record.began_us.max(place.told_us), ..record.clone() };
        self.push(&record, Action::OnFile(place.file, action), Vec::new());
        Ok(())
    }
}

fn change_of(record: &CallRecord) -> Result<Action, &'static str> {
    let make = |path: String, kind: pb::FileKind| pb::MakeRequest {
        at: at_path(&path),
        kind: kind.into(),
        ..Default::default()
    };
    Ok(match record.call.as_str() {
        "Files/Make" => Action::Make(request_of(record)?),
        "Drafts/Publish" => Action::Publish(request_of(record)?),
        "Files/Link" => Action::Link(request_of(record)?),
        "Files/Remove" => Action::Remove(request_of(record)?),
        "Files/Move" => Action::Move(request_of(record)?),
        "Files/MoveIf" => {
            Action::Move(request_of::<pb::MoveIfRequest>(record)?.move_request.unwrap_or_default())
        }
        "Files/Change" => Action::Change(request_of(record)?),
        "Files/SetExtended" => Action::SetExtended(request_of(record)?),
        "Master/Snapshot" => Action::Snapshot(request_of(record)?),
        "Master/Undelete" => Action::Undelete(request_of(record)?),
        "Master/Expedite" => Action::Expedite(request_of(record)?),
        "Files/Settle" => Action::OnFile(request_of::<pb::SettleRequest>(record)?.file, FileAction::Settle),
        "Files/Hold" => Action::OnFile(request_of::<pb::HoldRequest>(record)?.file, FileAction::Hold),
        "Files/Release" => Action::OnFile(request_of::<pb::HoldRequest>(record)?.file, FileAction::Release),
        "Files/Truncate" => {
            let pb::TruncateRequest { file, length, .. } = request_of(record)?;
            Action::OnFile(file, FileAction::Truncate { length })
        }
        "Drafts/PublishInto" => {
            let pb::PublishIntoRequest { file, length, .. } = request_of(record)?;
            Action::OnFile(file, FileAction::Fill { length })
        }
        "Master/Mkdir" => {
            let pb::MkdirRequest { path, parents, .. } = request_of(record)?;
            Action::Make(pb::MakeRequest { parents, ..make(path, pb::FileKind::Directory) })
        }
        "Master/Create" => {
            let pb::CreateRequest { path, replication, .. } = request_of(record)?;
            let changes = Some(pb::Changes {
                replication: Some(replication).filter(|wanted| *wanted > 0),
                ..Default::default()
            });
            Action::Make(pb::MakeRequest { changes, ..make(path, pb::FileKind::File) })
        }
        "Master/Delete" => {
            let pb::DeleteRequest { path, recursive, .. } = request_of(record)?;
            Action::Remove(pb::RemoveRequest { at: at_path(&path), recursive, ..Default::default() })
        }
        "Master/Rename" => {
            let pb::RenameRequest { source, target, replace, .. } = request_of(record)?;
            Action::Move(pb::MoveRequest {
                source: at_path(&source),
                target: at_path(&target),
                replace,
                ..Default::default()
            })
        }
        _ => return Err(NOT_REPLAYED),
    })
}
