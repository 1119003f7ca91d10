//! Each call about files, sent with a confined token for a file and a directory outside.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use gfs_proto::access::table::{Allowed, Method};
use gfs_proto::access::{Token, token_net};
use gfs_proto::leader::Master;
use gfs_proto::net::{self, TcpNet};
use gfs_proto::{Error, pb};
use gfs_tests::{Cluster, TIMEOUT};
use tonic::transport::Channel;

use super::{as_admin, neighbours};

const FILE: &str = "/k/other/f";
const DIRECTORY: &str = "/k/other";
const NEW: &str = "/k/other/new";

/// These name no file, or only end what the caller's own session has. `Drafts/Begin` gives only new chunks.
const WITHOUT_FILES: [Method; 10] = [
    Method::MasterOpenSession,
    Method::MasterRenewSession,
    Method::MasterCloseSession,
    Method::FilesRelease,
    Method::DraftsBegin,
    Method::ClaimsUnclaim,
    Method::ClaimsWatch,
    Method::LocksUnlock,
    Method::LocksWatch,
    Method::LocksKeep,
];

fn channel_of(cluster: &Cluster, file: &Path) -> Channel {
    let token = Token::parse(std::fs::read_to_string(file).unwrap().trim()).unwrap();
    net::channel(token_net(Arc::new(TcpNet), vec![token], None).unwrap(), &cluster.masters()[0], TIMEOUT)
        .unwrap()
}

fn at(path: &str) -> Option<pb::Address> {
    Some(pb::Address { path: path.to_owned(), ..Default::default() })
}
fn by_id(base: u64) -> Option<pb::Address> {
    Some(pb::Address { base, path: "/".to_owned(), ..Default::default() })
}

struct Caller {
    channel: Channel,
    client: u64,
    sequence: u64,
    called: BTreeSet<&'static str>,
    file: u64,
    directory: u64,
    deleted: u64,
}

impl Caller {
    fn next(&mut self) -> Option<pb::RequestId> {
        self.sequence += 1;
        Some(pb::RequestId { client: self.client, sequence: self.sequence, first_unacked: 0 })
    }

    async fn call<R: prost::Message + Default + 'static>(
        &mut self,
        method: Method,
        request: impl prost::Message + 'static,
    ) -> Result<R, Error> {
        self.called.insert(method.name());
        let mut grpc = tonic::client::Grpc::new(self.channel.clone());
        grpc.ready().await.unwrap();
        let path = format!("/gfs.v1.{}", method.name()).try_into().unwrap();
        Ok(grpc
            .unary(tonic::Request::new(request), path, tonic_prost::ProstCodec::default())
            .await?
            .into_inner())
    }
}

/// Makes each call, with these fields and defaults for the others. Each must be refused because of the confinement.
macro_rules! refused {
    ($caller:ident: $($method:ident $request:ident { $($field:ident: $value:expr),* })*) => {$(
        #[allow(clippy::needless_update, reason = "some requests have no further field")]
        let request = pb::$request { $($field: $value,)* ..Default::default() };
        let answer = $caller.call::<()>(Method::$method, request).await;
        let is_outside = matches!(&answer, Err(Error::Denied { what }) if what.contains("gfs whoami"));
        assert!(is_outside, "{}: {answer:?}", stringify!($method));
    )*};
}

async fn ask_by_path(it: &mut Caller) {
    refused! { it:
        MasterMkdir MkdirRequest { request: it.next(), path: NEW.into() }
        MasterCreate CreateRequest { request: it.next(), path: NEW.into() }
        MasterDelete DeleteRequest { request: it.next(), path: FILE.into() }
        MasterRename RenameRequest { request: it.next(), source: FILE.into(), target: "/k/own/f".into() }
        MasterSnapshot SnapshotRequest { request: it.next(), source: FILE.into(), target: "/k/own/f".into() }
        MasterStat StatRequest { path: FILE.into() }
        MasterList ListRequest { path: DIRECTORY.into() }
        MasterListTrash ListTrashRequest { path: DIRECTORY.into() }
        FilesMake MakeRequest { request: it.next(), at: at(NEW), kind: pb::FileKind::File.into(), parents: true }
        DraftsPublish PublishRequest { request: it.next(), target: at(FILE), replace: true }
        VersionsLook LookVersionRequest { at: at(FILE) }
        VersionsMark MarkDeletedRequest { request: it.next(), at: at(FILE) }
        VersionsRemove RemoveVersionRequest { request: it.next(), at: at(FILE), version: Some(Default::default()) }
        VersionsRestore RestoreVersionRequest { request: it.next(), at: at(FILE) }
        VersionsRetain RetainRequest { request: it.next(), at: at(FILE), legal_hold: Some(true) }
    }
}

async fn ask_by_address(it: &mut Caller, file: Option<pb::Address>, directory: Option<pb::Address>) {
    let moving = |request| pb::MoveRequest {
        request,
        source: file.clone(),
        target: at("/k/own/f"),
        ..Default::default()
    };
    refused! { it:
        FilesLook LookRequest { at: file.clone(), chunks: 1, exact: true }
        FilesBrowse BrowseRequest { at: directory.clone() }
        FilesFind FindRequest { at: directory.clone(), from_above: true }
        FilesLink LinkRequest { request: it.next(), at: file.clone(), target: at("/k/own/f") }
        FilesRemove RemoveRequest { request: it.next(), at: file.clone() }
        FilesMove MoveRequest { request: it.next(), source: file.clone(), target: at("/k/own/f") }
        FilesMoveIf MoveIfRequest { move_request: Some(moving(it.next())) }
        FilesChange ChangeRequest { request: it.next(), at: file.clone() }
        FilesListExtended ListExtendedRequest { at: file.clone() }
        FilesSetExtended SetExtendedRequest { request: it.next(), at: file.clone(), name: "user.a".into() }
        FilesUsage UsageRequest { at: directory.clone() }
        VersionsConfigure ConfigureVersionsRequest { request: it.next(), at: directory.clone() }
        VersionsList ListVersionsRequest { at: directory.clone() }
        EventsWatch WatchDirectoryRequest { at: directory.clone() }
        SharingSetPrivate SetPrivateRequest { request: it.next(), at: directory.clone() }
    }
    let parts = vec![pb::ChangeRequest { at: file.clone(), ..Default::default() }];
    let request = pb::ChangeAllRequest { request: it.next(), parts, trails: Vec::new() };
    let reply: pb::ChangeAllReply = it.call(Method::FilesChangeAll, request).await.unwrap();
    assert!(reply.files[0].file.is_none());
    let lookups = vec![pb::LookRequest { at: file, ..Default::default() }];
    let request = pb::LookAllRequest { lookups, trails: Vec::new() };
    let reply: pb::LookAllReply = it.call(Method::FilesLookAll, request).await.unwrap();
    assert!(reply.results[0].found.is_none());
}

async fn ask_by_id(it: &mut Caller, file: u64) {
    let target = Some(pb::LockTarget { file, is_fcntl: false });
    let range = Some(pb::LockRange { start: 0, end: 1, is_exclusive: false });
    refused! { it:
        MasterStat StatRequest { id: file }
        MasterAddChunk AddChunkRequest { request: it.next(), file: file }
        MasterFindLease FindLeaseRequest { file: file }
        MasterFindLease FindLeaseRequest { file: file, reads: true }
        MasterLocate LocateRequest { file: file, count: 1 }
        FilesTruncate TruncateRequest { request: it.next(), file: file }
        FilesAppendAcross AppendAcrossRequest { request: it.next(), file: file }
        FilesCopyFile CopyFileRequest { request: it.next(), file: file, target: at("/k/own/f") }
        FilesSettle SettleRequest { request: it.next(), file: file }
        FilesHold HoldRequest { request: it.next(), file: file }
        DiagnosisExplain ExplainRequest { file: file }
        DraftsPublishInto PublishIntoRequest { request: it.next(), file: file, length: 1 }
        LocksLock LockRequest { client: it.client, target: target, range: range }
        ClaimsClaim ClaimRequest { request: it.next(), directory: it.directory }
        EventsRead ReadEventsRequest { directory: it.directory }
        SharingAddLink AddLinkRequest { file: file, secret_hash: vec![1; 32].into(), lifetime_ms: 9000 }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_reaches_a_file_outside() {
    let (cluster, token) = neighbours().await;
    let admin = cluster.connect().await.unwrap();
    as_admin(&cluster, "gfs snapshot /k/other/f /k/other/gone");
    let mut ids = Vec::new();
    for path in [FILE, DIRECTORY, "/k/other/gone"] {
        ids.push(admin.attributes(path).await.unwrap().id.raw());
    }
    as_admin(&cluster, "gfs rm /k/other/gone");
    let _lock = admin.lock(FILE).await.unwrap();
    let channel = channel_of(&cluster, &token);
    let open = pb::OpenSessionRequest { nonce: vec![1; 16].into() };
    let client = Master::new(channel.clone()).open_session(open).await.unwrap().into_inner().client;
    let it = &mut Caller {
        channel,
        client,
        sequence: 0,
        called: BTreeSet::new(),
        file: ids[0],
        directory: ids[1],
        deleted: ids[2],
    };

    ask_by_path(it).await;
    ask_by_address(it, at(FILE), at(DIRECTORY)).await;
    ask_by_address(it, at("/k/missing"), at("/")).await;
    ask_by_address(it, by_id(it.file), by_id(it.directory)).await;
    for file in [it.file, it.deleted] {
        ask_by_id(it, file).await;
    }
    let undelete = pb::UndeleteRequest {
        request: it.next(),
        id: it.deleted,
        target: "/k/own/f".into(),
        ..Default::default()
    };
    it.call::<()>(Method::MasterUndelete, undelete).await.unwrap_err();
    let expedite = pb::ExpediteRequest { request: it.next(), id: it.deleted };
    it.call::<()>(Method::MasterExpedite, expedite).await.unwrap_err();
    let files = vec![pb::PublishRequest { target: at(NEW), ..Default::default() }];
    let publish = pb::PublishAllRequest { request: it.next(), files, trails: Vec::new() };
    let reply: pb::PublishAllReply = it.call(Method::DraftsPublishAll, publish).await.unwrap();
    assert!(reply.files[0].file.is_none());
    for file in [0, it.file] {
        let reply: pb::LockList = it.call(Method::LocksList, pb::ListLocksRequest { file }).await.unwrap();
        assert!(reply.locks.is_empty());
    }
    let id = admin.share(FILE, TIMEOUT).await.unwrap().link.id;
    let all = pb::ListLinksRequest { path: "/".to_owned(), ..Default::default() };
    assert_eq!(it.call::<pb::ListLinksReply>(Method::SharingListLinks, all).await.unwrap().links, []);
    it.call::<()>(Method::SharingRevokeLink, pb::RevokeLinkRequest { id }).await.unwrap_err();

    let about_files = Method::ALL
        .iter()
        .filter(|method| method.allowed() == Allowed::FileUsers && !WITHOUT_FILES.contains(method));
    assert_eq!(it.called, about_files.map(|method| method.name()).collect());
    assert_eq!(
        as_admin(&cluster, "gfs cat /k/other/f; gfs find /k").split_whitespace().collect::<Vec<_>>(),
        ["secret", "/k", DIRECTORY, FILE, "/k/own"]
    );
    assert!(as_admin(&cluster, "gfs trash list").contains("/k/other/gone"));
}

#[tokio::test(flavor = "multi_thread")]
async fn older_program_cannot_replace_a_confined_user() {
    let (cluster, _) = neighbours().await;
    let mut access = Master::new(channel_of(&cluster, &cluster.token_file().unwrap())).access();
    let user = Some(pb::UserRecord { name: "pod".to_owned(), ..Default::default() });
    let request =
        pb::PutUserRequest { user, token_hash: vec![1; 32].into(), replace: true, ..Default::default() };
    let refusal = Error::from(access.put_user(request).await.unwrap_err());
    assert!(refusal.to_string().contains("confined"), "{refusal}");
}
