//! Tests of the service `Files`, and of what clients of the older service `Master` see.

use gfs_proto::pb::files_client::FilesClient;
use gfs_proto::pb::{Changes, FileKind};
use gfs_state::schema::command::LEVEL;

use super::*;

fn at(path: &str) -> Option<pb::Address> {
    Some(pb::Address { base: 0, path: path.into(), follow: false })
}

/// A master, and a client session that creates entries.
struct Maker {
    stage: Stage,
    files: FilesClient<Channel>,
    client: u64,
    sequence: u64,
}

impl Maker {
    async fn new() -> Self {
        let stage = Stage::new().await;
        let client = stage.session().await;
        Self { files: FilesClient::new(stage.channel()), stage, client, sequence: 0 }
    }
    fn next(&mut self) -> Option<pb::RequestId> {
        self.sequence += 1;
        id(self.client, self.sequence)
    }
    async fn make(&mut self, path: &str, kind: FileKind) -> pb::Attributes {
        self.make_with(path, pb::MakeRequest { kind: kind.into(), parents: true, ..Default::default() })
            .await
            .unwrap()
    }
    async fn make_with(&mut self, path: &str, request: pb::MakeRequest) -> Result<pb::Attributes> {
        let request = pb::MakeRequest { request: self.next(), at: at(path), ..request };
        Ok(self.files.make(request).await?.into_inner().file.unwrap())
    }
    async fn link(&mut self, path: &str, target: &str) -> pb::Attributes {
        let (kind, target) = (FileKind::Symlink.into(), target.to_owned());
        self.make_with(path, pb::MakeRequest { kind, target, ..Default::default() }).await.unwrap()
    }
    async fn look(&mut self, path: &str, follow: bool) -> Result<pb::Attributes> {
        let at = at(path).map(|at| pb::Address { follow, ..at });
        let request = pb::LookRequest { at, ..Default::default() };
        Ok(self.files.look(request).await?.into_inner().file.unwrap())
    }
    /// Returns all results of a search, which is read in pages of `limit` paths.
    async fn find(&mut self, request: pb::FindRequest, limit: u32) -> Vec<String> {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let request = pb::FindRequest { after, limit, ..request.clone() };
            let page = self.files.find(request).await.unwrap().into_inner();
            found.extend(page.found.into_iter().map(|found| found.path));
            after = page.next;
            if after.is_empty() {
                return found;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_change_only_if_the_condition_holds() {
    let mut maker = Maker::new().await;
    let changes =
        Some(Changes { mode: Some(0o750), owner: Some(7), modified_ns: Some(-5), ..Default::default() });
    let request =
        pb::MakeRequest { kind: FileKind::File.into(), parents: true, changes, ..Default::default() };
    let made = maker.make_with("/a/f", request).await.unwrap();
    let seen = maker.look("/a/f", false).await.unwrap();
    assert_eq!(seen, made);
    assert_eq!((seen.name.as_str(), seen.length, seen.mode, seen.owner), ("f", Some(0), 0o750, Some(7)));
    assert_eq!((seen.modified_ns, seen.links, seen.replication), (-5, 1, Some(3)));
    assert_eq!(maker.look("/a", false).await.unwrap().id, seen.parent);

    let condition = |change| Some(pb::Condition { id: made.id, change });
    let changes = Some(Changes { mode: Some(0o600), ..Default::default() });
    let change = |request, change| pb::ChangeRequest {
        request,
        at: at("/a/f"),
        changes: changes.clone(),
        condition: condition(change),
    };
    let request = change(maker.next(), made.change);
    let changed = maker.files.change(request.clone()).await.unwrap().into_inner();
    assert_eq!(changed, maker.files.change(request).await.unwrap().into_inner(), "a repeat changes nothing");
    assert!(changed.file.unwrap().change > made.change);
    let stale = change(maker.next(), made.change);
    let refused = Error::from(maker.files.change(stale).await.unwrap_err());
    assert!(matches!(refused, Error::Changed { .. }), "{refused:?}");

    let bad = maker.files.look(pb::LookRequest::default()).await.map(drop).map_err(Error::from);
    assert!(matches!(bad, Err(Error::BadArgument { .. })), "{bad:?}");
    maker.stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_return_the_requested_extended_attributes() {
    let mut maker = Maker::new().await;
    let one = |name: &str, bytes| pb::Extended { name: name.into(), value: vec![7; bytes].into() };
    let extended = vec![one("a", 3), one("b", 2000), one("a", 4)];
    let changes = Some(Changes { extended, ..Default::default() });
    let request = pb::MakeRequest { kind: FileKind::File.into(), changes, ..Default::default() };
    maker.make_with("/f", request).await.unwrap();
    let names = vec!["a".to_owned(), "b".to_owned(), "c".to_owned()];
    let look = pb::LookRequest { at: at("/f"), extended: names.clone(), ..Default::default() };
    let looked = maker.files.look(look).await.unwrap().into_inner().file.unwrap();
    assert_eq!(looked.extended, [one("a", 4), one("b", 2000)]);
    let browse = pb::BrowseRequest { at: at("/"), extended: names, ..Default::default() };
    let listed = maker.files.browse(browse.clone()).await.unwrap().into_inner().files;
    assert_eq!(listed[0].extended, [one("a", 4)], "long values are left out of listings");
    let many = pb::BrowseRequest { extended: vec!["a".to_owned(); 5], ..browse };
    assert!(maker.files.browse(many).await.is_err());
    maker.stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_clients_see_the_target_instead_of_the_link() {
    let mut maker = Maker::new().await;
    let file = maker.make("/d/file", FileKind::File).await;
    maker.link("/d/link", "file").await;
    maker.link("/d/lost", "nowhere").await;
    maker.make("/d/pipe", FileKind::Fifo).await;
    assert_eq!(maker.look("/d/link", true).await.unwrap().id, file.id);
    assert_eq!(maker.look("/d/link", false).await.unwrap().target, "file");

    let mut master = MasterClient::new(maker.stage.channel());
    let list = pb::ListRequest { path: "/d".into(), ..Default::default() };
    let listed = master.list(list).await.unwrap().into_inner().entries;
    let names: Vec<(&str, u64)> = listed.iter().map(|entry| (entry.name.as_str(), entry.id)).collect();
    assert_eq!(names, [("file", file.id), ("link", file.id)]);
    let mut stat = async |path: &str| {
        let request = pb::StatRequest { path: path.into(), ..Default::default() };
        master.stat(request).await.map(|reply| reply.into_inner().entry.unwrap().id).map_err(Error::from)
    };
    assert_eq!(stat("/d/link").await, Ok(file.id));
    for path in ["/d/lost", "/d/pipe"] {
        assert!(matches!(stat(path).await, Err(Error::NotFound { .. })), "{path}");
    }
    // Deleting the link does not delete the file.
    let delete = pb::DeleteRequest { request: maker.next(), path: "/d/link".into(), recursive: false };
    master.delete(delete).await.unwrap();
    assert_eq!(maker.look("/d/file", false).await.unwrap(), file);
    maker.stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn searches_visit_a_tree_in_the_order_of_its_paths() {
    let mut maker = Maker::new().await;
    for path in ["/t/a/x.log", "/t/a/y.txt", "/t/a-b/x.log", "/t/b/c/x.log", "/t/z.log", "/other/x.log"] {
        maker.make(path, FileKind::File).await;
    }
    maker.make("/t/empty", FileKind::Directory).await;
    let all = [
        "/",
        "/a",
        "/a/x.log",
        "/a/y.txt",
        "/a-b",
        "/a-b/x.log",
        "/b",
        "/b/c",
        "/b/c/x.log",
        "/empty",
        "/z.log",
    ];
    let search = pb::FindRequest { at: at("/t"), ..Default::default() };
    for limit in [1, 2, 100] {
        assert_eq!(maker.find(search.clone(), limit).await, all, "pages of {limit}");
    }
    let logs = pb::FindRequest { name: "*.log".into(), ..search.clone() };
    assert_eq!(maker.find(logs.clone(), 1).await, ["/a/x.log", "/a-b/x.log", "/b/c/x.log", "/z.log"]);
    let near = pb::FindRequest { depth_max: 1, ..logs };
    assert_eq!(maker.find(near, 1).await, ["/z.log"]);
    let below = pb::FindRequest { path: "/a*/x.*".into(), ..search.clone() };
    assert_eq!(maker.find(below, 1).await, ["/a/x.log", "/a-b/x.log"]);
    let directories = pb::FindRequest { kinds: vec![FileKind::Directory.into()], ..search.clone() };
    assert_eq!(maker.find(directories, 2).await, ["/", "/a", "/a-b", "/b", "/b/c", "/empty"]);
    let long = pb::FindRequest { length_min: Some(1), ..search };
    assert_eq!(maker.find(long, 100).await, Vec::<String>::new());
    maker.stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn held_cluster_version_blocks_newer_commands() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("held-version"), "1").unwrap();
    let stage = Stage::start_in(dir, Start::Bootstrap).await;
    let client = stage.session().await;
    let mut files = FilesClient::new(stage.channel());
    let make = pb::MakeRequest { request: id(client, 1), at: at("/f"), kind: 1, ..Default::default() };
    let refused = Error::from(files.make(make.clone()).await.unwrap_err());
    assert!(matches!(refused, Error::NotUpgraded { .. }), "{refused:?}");
    assert!(refused.to_string().contains("--hold-version false"), "{refused}");
    // Old clients continue to work, and lookups return all attributes.
    let mut master = MasterClient::new(stage.channel());
    let create = pb::CreateRequest { request: id(client, 2), path: "/g".into(), replication: 0 };
    master.create(create).await.unwrap();
    let look = pb::LookRequest { at: at("/g"), ..Default::default() };
    assert_eq!(files.look(look).await.unwrap().into_inner().file.unwrap().mode, 0o644);
    let details = master.cluster_details(pb::ClusterDetailsRequest {}).await.unwrap().into_inner();
    assert_eq!((details.version, details.version_known, details.version_held), (1, LEVEL, true));
    assert!(!details.masters[0].release.is_empty());

    let released = master.hold_version(pb::HoldVersionRequest { hold: false }).await.unwrap().into_inner();
    assert_eq!(released.version, 1);
    files.make(make).await.unwrap();
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attribute_usage_truncate_and_hold_calls_work() {
    let mut maker = Maker::new().await;
    let file = maker.make("/d/f", FileKind::File).await;
    let (name, value) = ("user.type".to_owned(), Some(vec![1, 2].into()));
    let set =
        pb::SetExtendedRequest { request: maker.next(), at: at("/d/f"), name, value, ..Default::default() };
    maker.files.set_extended(set).await.unwrap();
    let list = pb::ListExtendedRequest { at: at("/d/f"), ..Default::default() };
    let listed = maker.files.list_extended(list.clone()).await.unwrap().into_inner().attributes;
    assert_eq!((listed[0].name.as_str(), &listed[0].value[..]), ("user.type", &[1, 2][..]));
    let missing = maker.files.list_extended(pb::ListExtendedRequest { name: "user.x".into(), ..list }).await;
    assert_eq!(missing.unwrap().into_inner().attributes, []);

    let usage = pb::UsageRequest { at: at("/"), ..Default::default() };
    let used = maker.files.usage(usage).await.unwrap().into_inner();
    assert_eq!((used.files, used.directories, used.bytes), (1, 1, 0));
    assert_eq!((used.replication, used.bytes_left), (3, None));

    let truncate = |request, length| pb::TruncateRequest { request, file: file.id, length };
    let request = truncate(maker.next(), 0);
    let truncated = maker.files.truncate(request).await.unwrap().into_inner().file.unwrap();
    assert_eq!((truncated.length, truncated.settled), (Some(0), true));
    let request = truncate(maker.next(), 5);
    let longer = maker.files.truncate(request).await.map(drop).map_err(Error::from);
    assert!(matches!(longer, Err(Error::BadArgument { .. })), "{longer:?}");

    // A file that a session holds outlives its name.
    let hold = pb::HoldRequest { request: maker.next(), file: file.id };
    maker.files.hold(hold).await.unwrap();
    let remove = pb::RemoveRequest { request: maker.next(), at: at("/d/f"), ..Default::default() };
    maker.files.remove(remove).await.unwrap();
    let release = pb::HoldRequest { request: maker.next(), file: file.id };
    maker.files.release(release).await.unwrap();
    maker.stage.end().await;
}
