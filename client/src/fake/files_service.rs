//! The service `Files` of a fake master. It follows symbolic links only at the end of a path, and does not
//! match patterns.

use gfs_types::pb::files_server::Files;
use gfs_types::{Error, pb};
use tonic::{Request, Response, Status};

use super::master::{FakeMaster, location, not_found};
use super::{CHUNK_BYTES, Cluster, FakeChunk};

/// Maximum number of entries of a page.
const PAGE: usize = 2;

type Answer<T> = Result<Response<T>, Status>;

/// An entry and its path. The path is empty if the entry was deleted or looked up by its id.
pub(super) struct Spot {
    pub(super) id: u64,
    pub(super) path: String,
}

impl Cluster {
    /// The path of an address, whether or not an entry exists there.
    fn path_of(&self, at: &pb::Address) -> Result<String, Error> {
        let base = match at.base {
            0 | 1 => "",
            id => self.names.iter().find(|(_, of)| **of == id).ok_or_else(|| not_found("directory"))?.0,
        };
        Ok(format!("{base}{}", at.path))
    }

    fn find(&self, at: Option<pb::Address>) -> Result<Spot, Error> {
        let at = at.unwrap();
        if at.path == "/" && at.base > 1 {
            let is_there = self.attributes.contains_key(&at.base);
            let spot = Spot { id: at.base, path: String::new() };
            return if is_there { Ok(spot) } else { Err(not_found("entry")) };
        }
        let path = self.path_of(&at)?;
        let id = *self.names.get(&path).ok_or_else(|| not_found(&path))?;
        let target = &self.attributes[&id].target;
        if at.follow && !target.is_empty() {
            let id = *self.names.get(target).ok_or_else(|| not_found(target))?;
            return Ok(Spot { id, path: target.clone() });
        }
        Ok(Spot { id, path })
    }

    fn describe(&self, spot: &Spot) -> pb::Attributes {
        let (parent, name) = spot.path.rsplit_once('/').unwrap_or_default();
        let parent = if parent.is_empty() { 1 } else { self.names.get(parent).copied().unwrap_or(0) };
        pb::Attributes {
            name: name.to_owned(),
            parent: if name.is_empty() { 0 } else { parent },
            links: u32::try_from(self.names.values().filter(|id| **id == spot.id).count()).unwrap(),
            chunk_count: u32::try_from(self.files.get(&spot.id).map_or(0, Vec::len)).unwrap(),
            ..self.attributes[&spot.id].clone()
        }
    }

    fn reply(&mut self, spot: &Spot) -> pb::FileReply {
        pb::FileReply { file: Some(self.describe(spot)), rev: self.next_rev(), ..Default::default() }
    }

    /// Changes the attributes of an entry.
    pub(super) fn alter(&mut self, spot: &Spot, changes: Option<pb::Changes>) -> pb::FileReply {
        let (rev, changes) = (self.next_rev(), changes.unwrap_or_default());
        let file = self.attributes.get_mut(&spot.id).unwrap();
        file.change = rev;
        file.mode = changes.mode.unwrap_or(file.mode);
        file.owner = changes.owner.or(file.owner);
        file.modified_ns = changes.modified_ns.unwrap_or(file.modified_ns);
        file.replication = changes.replication.or(file.replication);
        self.extended.extend(changes.extended.into_iter().map(|one| ((spot.id, one.name), one.value)));
        self.reply(spot)
    }

    pub(super) fn check(&self, spot: &Spot, condition: Option<pb::Condition>) -> Result<(), Error> {
        let pb::Condition { id, change } = condition.unwrap_or_default();
        let is_other = id != 0 && id != spot.id;
        if is_other || change != 0 && change != self.attributes[&spot.id].change {
            return Err(Error::Changed { what: format!("e{}", spot.id) });
        }
        Ok(())
    }

    /// The chunks of a file, unless it is deleted and no session holds it.
    pub(super) fn writable(&self, file: u64) -> Result<&Vec<u64>, Error> {
        let is_there = self.names.values().any(|id| *id == file);
        let chunks = self.files.get(&file);
        let is_writable = is_there || self.holders.iter().any(|(_, held)| *held == file);
        chunks.filter(|_| is_writable).ok_or_else(|| not_found("file"))
    }

    /// Truncates a file. If the new end is inside a chunk, a copy with a new handle replaces the chunk, and
    /// the servers refuse the old handle.
    fn cut(&mut self, file: u64, length: u64) {
        let whole = usize::try_from(length / u64::from(CHUNK_BYTES)).unwrap();
        let rest = usize::try_from(length % u64::from(CHUNK_BYTES)).unwrap();
        let lost = self.files.get_mut(&file).unwrap().split_off(whole);
        if rest > 0 {
            let bytes = self.chunks[&lost[0]].bytes[..rest].to_vec();
            let handle = self.new_chunk();
            self.chunks.insert(handle, FakeChunk { bytes, ..self.chunks[&handle].clone() });
            self.files.get_mut(&file).unwrap().push(handle);
        }
        for handle in lost {
            self.chunks.get_mut(&handle).unwrap().members.clear();
        }
        let attributes = self.attributes.get_mut(&file).unwrap();
        (attributes.length, attributes.settled) = (Some(length), true);
    }
}

impl FakeMaster {
    /// Fails like an older master, which does not have this service.
    fn check_age(&self) -> Result<(), Status> {
        match self.fake.with(|cluster| cluster.is_older) {
            true => Err(Status::unimplemented("")),
            false => Ok(()),
        }
    }
}

#[gfs_transport::boxed]
impl Files for FakeMaster {
    async fn look(&self, request: Request<pb::LookRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let pb::LookRequest { at, chunks: count, freshness, .. } = request.into_inner();
        self.call("look", |cluster| {
            cluster.floors.push(freshness.unwrap_or_default().min_rev);
            let spot = cluster.find(at)?;
            let handles = cluster.files.get(&spot.id).into_iter().flatten().enumerate();
            let chunks =
                handles.take(count as usize).map(|(index, handle)| location(cluster, index, *handle));
            let chunks = chunks.collect();
            Ok(pb::FileReply { chunks, ..cluster.reply(&spot) })
        })
        .await
    }

    async fn look_all(
        &self,
        request: Request<pb::LookAllRequest>,
    ) -> Result<Response<pb::LookAllReply>, Status> {
        let mut results = Vec::new();
        for lookup in request.into_inner().lookups {
            results.push(match self.look(Request::new(lookup)).await {
                Ok(found) => pb::LookResult { found: Some(found.into_inner()), ..Default::default() },
                Err(status) if matches!(Error::from(status.clone()), Error::NotFound { .. }) => {
                    pb::LookResult { error: Error::from(status).to_wire().into(), ..Default::default() }
                }
                Err(status) => return Err(status),
            });
        }
        Ok(Response::new(pb::LookAllReply { results }))
    }

    async fn browse(&self, request: Request<pb::BrowseRequest>) -> Answer<pb::BrowseReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.call("browse", |cluster| {
            let directory = cluster.path_of(&request.at.unwrap())?;
            let directory = directory.trim_end_matches('/');
            let mut found = cluster.names.iter().filter_map(|(path, id)| {
                let name = path.strip_prefix(directory)?.strip_prefix('/')?;
                let is_wanted = !name.contains('/') && name.starts_with(&request.prefix);
                (is_wanted && name > &*request.after).then(|| Spot { id: *id, path: path.clone() })
            });
            let files = found.by_ref().take(PAGE).map(|spot| cluster.describe(&spot)).collect();
            let more = found.next().is_some();
            Ok(pb::BrowseReply { files, more, rev: 0 })
        })
        .await
    }

    async fn find(&self, request: Request<pb::FindRequest>) -> Answer<pb::FindReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.call(&format!("find name={} depth={}", request.name, request.depth_max), |cluster| {
            let start = cluster.path_of(&request.at.unwrap())?;
            let start = start.trim_end_matches('/');
            let below = cluster.names.iter().filter(|(path, _)| path.starts_with(start));
            let mut rest = below.filter(|(path, _)| **path > request.after);
            let page: Vec<_> = rest.by_ref().take(PAGE).collect();
            let next = if rest.next().is_some() { page.last().unwrap().0.clone() } else { String::new() };
            let found = page.into_iter().map(|(path, id)| (path, Spot { id: *id, path: path.clone() }));
            let found = found.map(|(path, spot)| pb::Found {
                enters_volume: false,
                path: path[start.len()..].to_owned(),
                file: Some(cluster.describe(&spot)),
                closed: false,
            });
            let wanted = |found: &pb::Found| {
                let file = found.file.as_ref().unwrap();
                let is_long = request.length_min.is_none_or(|least| file.length.unwrap_or(0) >= least);
                is_long && (request.kinds.is_empty() || request.kinds.contains(&file.kind))
            };
            Ok(pb::FindReply { found: found.filter(wanted).collect(), next, rev: 0 })
        })
        .await
    }

    async fn make(&self, request: Request<pb::MakeRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.change_once("make", request.request, |cluster| {
            let path = cluster.path_of(request.at.as_ref().unwrap())?;
            if let Some(&id) = cluster.names.get(&path)
                && request.parents
                && request.kind() == pb::FileKind::Directory
                && cluster.attributes[&id].kind() == pb::FileKind::Directory
            {
                return Ok(cluster.reply(&Spot { id, path }));
            }
            let id = cluster.add(&path, request.kind())?;
            let file = cluster.attributes.get_mut(&id).unwrap();
            (file.target, file.device) = (request.target, request.device);
            Ok(cluster.alter(&Spot { id, path }, request.changes))
        })
        .await
    }

    async fn link(&self, request: Request<pb::LinkRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let pb::LinkRequest { request, at, target } = request.into_inner();
        self.change_once("link", request, |cluster| {
            let (id, path) = (cluster.find(at)?.id, cluster.path_of(&target.unwrap())?);
            cluster.names.insert(path.clone(), id);
            Ok(cluster.alter(&Spot { id, path }, None))
        })
        .await
    }

    async fn remove(&self, request: Request<pb::RemoveRequest>) -> Answer<pb::RemoveReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.change_once("remove", request.request, |cluster| {
            let at = pb::Address { follow: false, ..request.at.unwrap() };
            let spot = cluster.find(Some(at))?;
            cluster.check(&spot, request.condition)?;
            if request.only_directory && cluster.files.contains_key(&spot.id) {
                return Err(Error::NotADirectory { path: spot.path });
            }
            cluster.names.remove(&spot.path);
            if !request.forever {
                cluster.trash.push((spot.id, spot.path));
            }
            Ok(pb::RemoveReply { rev: cluster.next_rev(), marker: None })
        })
        .await
    }

    async fn r#move(&self, request: Request<pb::MoveRequest>) -> Answer<pb::FileReply> {
        let request = pb::MoveIfRequest { move_request: Some(request.into_inner()), source_condition: None };
        self.move_if(Request::new(request)).await
    }

    async fn move_if(&self, request: Request<pb::MoveIfRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let pb::MoveIfRequest { move_request, source_condition } = request.into_inner();
        let request = move_request.unwrap();
        self.change_once("move", request.request, |cluster| {
            let (source, path) = (cluster.find(request.source)?, cluster.path_of(&request.target.unwrap())?);
            cluster.check(&source, source_condition)?;
            if let Some(id) = cluster.names.get(&path).copied() {
                if !request.replace {
                    return Err(Error::AlreadyExists { path });
                }
                cluster.check(&Spot { id, path: path.clone() }, request.condition)?;
            }
            cluster.names.remove(&source.path);
            cluster.names.insert(path.clone(), source.id);
            if request.length.is_some() {
                let file = cluster.attributes.get_mut(&source.id).unwrap();
                (file.length, file.settled) = (request.length, true);
            }
            Ok(cluster.alter(&Spot { id: source.id, path }, request.changes))
        })
        .await
    }

    async fn change(&self, request: Request<pb::ChangeRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.change_once("change", request.request, |cluster| {
            let spot = cluster.find(request.at)?;
            cluster.check(&spot, request.condition)?;
            Ok(cluster.alter(&spot, request.changes))
        })
        .await
    }

    async fn change_all(&self, request: Request<pb::ChangeAllRequest>) -> Answer<pb::ChangeAllReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.change_once("change_all", request.request, |cluster| {
            let files = request.parts.into_iter().map(|part| {
                let Ok(spot) = cluster.find(part.at) else { return pb::FileReply::default() };
                cluster.alter(&spot, part.changes)
            });
            Ok(pb::ChangeAllReply { files: files.collect() })
        })
        .await
    }

    async fn truncate(&self, request: Request<pb::TruncateRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let pb::TruncateRequest { request, file, length } = request.into_inner();
        self.change_once("truncate", request, |cluster| {
            cluster.cut(file, length);
            Ok(cluster.reply(&Spot { id: file, path: String::new() }))
        })
        .await
    }

    async fn copy_file(&self, _: Request<pb::CopyFileRequest>) -> Result<Response<pb::FileReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn append_across(
        &self,
        _: Request<pb::AppendAcrossRequest>,
    ) -> Result<Response<pb::FileReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn settle(&self, request: Request<pb::SettleRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let pb::SettleRequest { request, file, index, handle, length, .. } = request.into_inner();
        self.change_once("settle", request, |cluster| {
            let chunks = cluster.files.get(&file).ok_or_else(|| not_found("file"))?;
            if chunks.last() == Some(&handle) {
                let length = u64::from(index) * u64::from(CHUNK_BYTES) + u64::from(length);
                cluster.attributes.get_mut(&file).unwrap().length = Some(length);
            }
            Ok(cluster.alter(&Spot { id: file, path: String::new() }, None))
        })
        .await
    }

    async fn list_extended(
        &self,
        request: Request<pb::ListExtendedRequest>,
    ) -> Answer<pb::ListExtendedReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.call("list_extended", |cluster| {
            let id = cluster.find(request.at)?.id;
            let of_this = cluster.extended.iter().filter(|((file, name), _)| {
                *file == id && (request.name.is_empty() || *name == request.name)
            });
            let extended =
                of_this.map(|((_, name), value)| pb::Extended { name: name.clone(), value: value.clone() });
            Ok(pb::ListExtendedReply { attributes: extended.collect(), rev: 0 })
        })
        .await
    }

    async fn set_extended(&self, request: Request<pb::SetExtendedRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let request = request.into_inner();
        self.change_once("set_extended", request.request, |cluster| {
            let spot = cluster.find(request.at)?;
            let key = (spot.id, request.name);
            match cluster.extended.contains_key(&key) {
                true if request.must_be_new => return Err(Error::AlreadyExists { path: key.1 }),
                false if request.must_exist => return Err(not_found(&key.1)),
                true | false => {}
            }
            match request.value {
                Some(value) => cluster.extended.insert(key, value),
                None => cluster.extended.remove(&key),
            };
            Ok(cluster.alter(&spot, None))
        })
        .await
    }

    async fn hold(&self, request: Request<pb::HoldRequest>) -> Answer<pb::FileReply> {
        self.check_age()?;
        let pb::HoldRequest { request, file } = request.into_inner();
        let client = request.unwrap().client;
        self.change_once("hold", request, |cluster| {
            cluster.writable(file)?;
            cluster.holders.insert((client, file));
            Ok(cluster.reply(&Spot { id: file, path: String::new() }))
        })
        .await
    }

    async fn release(&self, request: Request<pb::HoldRequest>) -> Answer<pb::RevReply> {
        self.check_age()?;
        let pb::HoldRequest { request, file } = request.into_inner();
        let client = request.unwrap().client;
        self.change_once("release", request, |cluster| {
            cluster.holders.remove(&(client, file));
            Ok(pb::RevReply { rev: cluster.next_rev() })
        })
        .await
    }

    async fn usage(&self, request: Request<pb::UsageRequest>) -> Answer<pb::UsageReply> {
        self.check_age()?;
        self.call("usage", |cluster| {
            let at = request.into_inner().at.unwrap();
            let start = cluster.path_of(&at)?;
            let below = cluster.names.iter().filter(|(path, _)| path.starts_with(&start));
            let bytes = below.map(|(_, id)| cluster.attributes[id].length.unwrap_or(0)).sum();
            Ok(pb::UsageReply {
                bytes,
                entries_max: 0,
                bytes_max: 1 << 30,
                complete: true,
                ..Default::default()
            })
        })
        .await
    }
}
