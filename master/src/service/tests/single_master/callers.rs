//! What the handlers of a cluster with keys allow each kind of caller.

use gfs_proto::access::certificate::PrivateKey;
use gfs_proto::access::chunk_token::{ChunkTokenIssuer, Right, Terms};
use gfs_proto::access::{
    Call, Caller, Credential, Fingerprint, Role, ServerIdentity, User, UserKind, server_chunk_token_key,
};
use gfs_proto::coding::{Code, DescriptionHash};
use gfs_proto::id::{ClientId, RequestId, Uuid};
use gfs_proto::pb::access_server::Access;
use gfs_raft::new_keys::{new_chunk_token_root, prepare_with_new_keys, prepare_with_temporary_ca};
use gfs_state::admin::access;
use gfs_state::lookup::permissions::{self, DataUse};
use gfs_state::schema::access::{AccessChange, AccessRefusal};
use gfs_state::schema::command::LEVEL;
use gfs_state::{Address, Changes, CodedForm, Condition, EntryKind, Form};

use super::*;
use crate::leader::{ClientRequest, Truncation};
use crate::service::chunk_tokens::ChunkAccess;

const ALICE: u32 = 2001;
const BOB: u32 = 2002;
/// The chunkserver that needs no invitation until the cluster is secured.
const LISTED: Uuid = Uuid::from_bytes([1; 16]);

fn holder(kind: UserKind, uid: u32) -> User {
    User {
        id: uid.into(),
        name: format!("u{uid}"),
        kind,
        uid,
        gid: uid,
        groups: Vec::new(),
        root: false,
        confinement: None,
        expires: None,
        is_disabled: false,
    }
}
fn user(uid: u32) -> Caller {
    Caller::User(holder(UserKind::User, uid).into())
}
fn admin() -> Caller {
    Caller::User(holder(UserKind::Admin, 1).into())
}
fn chunkserver_with(uuid: Uuid, key: Fingerprint) -> Caller {
    Caller::Server(ServerIdentity { role: Role::Chunkserver, uuid, key })
}
async fn by<T>(caller: Caller, work: impl Future<Output = T>) -> T {
    Call { caller, address: None, is_encrypted: true }.scope(Box::pin(work)).await
}
fn address(path: &str) -> Address {
    Address::from(&FilePath::parse(path).unwrap())
}
/// A request for the certificate of a new key, and that key.
fn application(uuid: Uuid) -> (pb::CertifyRequest, Fingerprint) {
    let key = PrivateKey::generate().unwrap().public_key().unwrap();
    let uuid = uuid.bytes().to_vec().into();
    (pb::CertifyRequest { uuid, public_key: key.to_bytes(), ..Default::default() }, key.fingerprint())
}

impl Alone {
    fn chunk_access(&self) -> ChunkAccess {
        ChunkAccess::new(self.service.context.clone())
    }

    async fn with_keys(is_closed: bool) -> Self {
        let alone = Self::start(tempfile::tempdir().unwrap()).await;
        alone.lead().await;
        alone.propose(Command::RaiseLevel { level: LEVEL }).await;
        alone.change(prepare_with_new_keys(is_closed, vec![LISTED]).unwrap()).await;
        alone
    }
    async fn change(&self, change: AccessChange) {
        self.service.access.change_access(change).await.unwrap();
    }
    async fn make(&self, path: &str, kind: EntryKind, owner: u32, mode: u32) -> EntryId {
        let changes = Changes { owner: Some(owner), mode: Some(mode), ..Changes::default() };
        self.propose(Command::Make { at: address(path), kind, parents: false, changes }).await;
        read::stat(&self.node.view(), &FilePath::parse(path).unwrap()).unwrap().id
    }
    async fn chmod(&self, path: &str, mode: u32) {
        let changes = Changes { mode: Some(mode), ..Changes::default() };
        self.propose(Command::Change { at: address(path), condition: Condition::default(), changes }).await;
    }
    async fn session_of(&self, uid: u32) -> u64 {
        let open = pb::OpenSessionRequest { nonce: u128::from(uid).to_be_bytes().to_vec().into() };
        by(user(uid), self.service.master.open_session(Request::new(open))).await.unwrap().into_inner().client
    }
    async fn may_read(&self, caller: Caller, file: EntryId) -> bool {
        by(caller, async {
            permissions::check_file(&self.service.context.caller_view(), file, DataUse::Read).is_ok()
        })
        .await
    }
    async fn enroll(&self, caller: Caller, request: &pb::CertifyRequest) -> Result<()> {
        Ok(by(caller, self.service.access.enroll(Request::new(request.clone()))).await.map(drop)?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_hosts_with_root_read_the_files_of_root() {
    let alone = Alone::with_keys(true).await;
    let file = alone.make("/f", EntryKind::File {}, 0, 0o600).await;
    for root in [false, true] {
        let host = Caller::User(User { root, ..holder(UserKind::Host, 7) }.into());
        assert_eq!(alone.may_read(host, file).await, root);
    }
    assert!(!alone.may_read(user(BOB), file).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_search_ends_when_the_directory_is_closed() {
    let alone = Alone::with_keys(true).await;
    alone.make("/d", EntryKind::Directory {}, ALICE, 0o755).await;
    let file = alone.make("/d/f", EntryKind::File {}, ALICE, 0o644).await;
    assert!(alone.may_read(user(BOB), file).await);
    alone.chmod("/d", 0o700).await;
    assert!(alone.may_read(user(ALICE), file).await && !alone.may_read(user(BOB), file).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn session_serves_only_the_token_that_opened_it() {
    let alone = Alone::with_keys(true).await;
    alone.make("/d", EntryKind::Directory {}, ALICE, 0o755).await;
    let client = alone.session_of(ALICE).await;
    let create = async |uid| {
        let create = pb::CreateRequest { request: id(client, 1), path: "/d/f".into(), replication: 0 };
        by(user(uid), alone.service.master.create(Request::new(create))).await.map(drop).map_err(Error::from)
    };
    assert_eq!(create(BOB).await, Err(Error::SessionExpired { client: ClientId::from_raw(client) }));
    assert_eq!(create(ALICE).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_end_only_for_commands_that_will_succeed() {
    let alone = Alone::with_keys(true).await;
    alone.make("/d", EntryKind::Directory {}, ALICE, 0o755).await;
    let file = Some(alone.make("/d/f", EntryKind::File {}, ALICE, 0o644).await);
    let (alices, bobs) = (alone.session_of(ALICE).await, alone.session_of(BOB).await);
    let delete = Command::Delete { path: FilePath::parse("/d/f").unwrap(), recursive: false };
    let to_end = async |caller, client| {
        by(caller, alone.service.files.file_if_command_is_allowed(file, id(client, 1), &delete)).await
    };
    assert_eq!(to_end(admin(), bobs).await, Ok(file));
    assert_eq!(to_end(user(ALICE), alices).await, Ok(file));
    assert_eq!(to_end(user(BOB), bobs).await, Ok(None));
    assert!(matches!(to_end(user(BOB), alices).await, Err(Error::SessionExpired { .. })));
    let request = pb::DeleteRequest { request: id(alices, 1), path: "/d/f".into(), recursive: false };
    by(user(ALICE), alone.service.master.delete(Request::new(request))).await.unwrap();
    assert_eq!(to_end(user(ALICE), alices).await, Ok(None), "a repeat changes nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncation_begins_only_for_a_writer() {
    let alone = Alone::with_keys(true).await;
    let file = alone.make("/f", EntryKind::File {}, ALICE, 0o644).await;
    let (alices, bobs) = (alone.session_of(ALICE).await, alone.session_of(BOB).await);
    let refusal = async |uid, client| {
        let id = RequestId { client: ClientId::from_raw(client), sequence: 1 };
        let truncation = Truncation { request: ClientRequest { id, first_unacked: 0 }, file, length: 0 };
        let checked = by(user(uid), alone.service.files.check_truncation(truncation)).await;
        checked.err().map(|refusal| refusal.error().clone())
    };
    assert_eq!(refusal(ALICE, alices).await, None);
    assert!(matches!(refusal(BOB, bobs).await, Some(Error::Denied { .. })));
    assert!(matches!(refusal(ALICE, bobs).await, Some(Error::SessionExpired { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn chunk_tokens_have_the_callers_right_and_the_newest_key() {
    let alone = Alone::with_keys(true).await;
    let file = alone.make("/f", EntryKind::File {}, ALICE, 0o622).await;
    let replicas = vec![pb::Replica { server: 1, ..Default::default() }];
    let lease = pb::Lease { handle: 5, version: 1, replicas: replicas.clone(), ..Default::default() };
    let given = async |caller| {
        by(caller, async { alone.chunk_access().with_write_chunk_tokens(lease.clone(), file) }).await
    };
    let expected = |right| {
        let settings = access::settings(&alone.node.view()).unwrap().unwrap();
        let (handle, version) = (ChunkHandle::from_raw(5), ChunkVersion::from_raw(1));
        let terms = Terms { epoch: settings.pass_epoch, handle, version, right };
        ChunkTokenIssuer::new(&settings.pass_root.0).issue(terms, &replicas, pb::Transport::Tls)
    };
    assert_eq!(given(Caller::Stranger).await.unwrap().passes, []);
    assert_eq!(given(user(BOB)).await.unwrap().passes, expected(Right::Write));
    let authority = gfs_proto::access::certificate::CertificateAuthority::generate().unwrap();
    alone.change(AccessChange::AddAuthority { authority }).await;
    alone.change(AccessChange::DropOldAuthority { pass_root: new_chunk_token_root().unwrap() }).await;
    assert_eq!(given(user(ALICE)).await.unwrap().passes, expected(Right::ReadAndWrite));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_members_certificate_gets_tokens_for_shards() {
    let alone = Alone::with_keys(false).await;
    for number in 1..=5 {
        alone.register(number, None).await;
    }
    let handle = alone.add_chunk(alone.create("/f").await, 0).await;
    let [first, source, named] = [1, 2, 3].map(ChunkVersion::from_raw);
    let confirm = |version| Command::ConfirmGrant { handle, version, lease_expires_at: UnixMs::default() };
    let members = [1, 2, 3].map(ServerId::from_raw).to_vec();
    let (base, primary) = (members.clone(), members[0]);
    alone
        .propose(Command::PrepareGrant {
            handle,
            expected_version: first,
            members,
            base,
            primary,
            writer: false,
            fresh: false,
        })
        .await;
    alone.propose(confirm(source)).await;
    let (code, description) = (Code::new(2, 2).unwrap(), DescriptionHash::from_bytes([9; 32]));
    let shards = code.indexes().zip((2..).map(ServerId::from_raw)).collect();
    let coded = CodedForm { code, length: 1 << 20, source, description, shards };
    let form = Form::Shards { coded, taken_back: Vec::new() };
    alone.propose(Command::PrepareForm { handle, expected_version: source, form }).await;

    let count_tokens = async |caller, server| {
        let description_hash = description.to_message();
        let request =
            pb::LocateShardsRequest { server, handle: handle.raw(), description_hash, ..Default::default() };
        let reply =
            by(caller, alone.service.registry.locate_shards(Request::new(request))).await.ok()?.into_inner();
        let tokens = reply.shards.into_iter().filter_map(|shard| shard.pass);
        Some(tokens.inspect(|token| assert_eq!(token.transport(), pb::Transport::Tls)).count())
    };
    let certified = |number| chunkserver_with(Uuid::from_bytes([number; 16]), application(LISTED).1);
    assert_eq!(count_tokens(certified(2), 2).await, None, "the grant is pending");
    alone.propose(confirm(named)).await;
    assert_eq!(count_tokens(certified(2), 2).await, Some(4));
    assert_eq!(count_tokens(certified(1), 1).await, None, "a former member");
    assert_eq!(count_tokens(certified(1), 2).await, None, "the id of another server");
    assert_eq!(count_tokens(user(ALICE), 2).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn receipt_is_good_only_for_the_user_who_got_it() {
    let alone = Alone::with_keys(true).await;
    let servers = vec![pb::Replica { server: 1, ..Default::default() }];
    let drafts = vec![pb::Draft { handle: 5, servers, ..Default::default() }];
    let draft = by(user(ALICE), async { alone.chunk_access().with_draft_chunk_tokens(drafts) })
        .await
        .unwrap()
        .remove(0);
    for uid in [ALICE, BOB] {
        let handle =
            by(user(uid), async { alone.chunk_access().verified_handle_or_dummy(5, &[1], &draft.receipt) });
        assert_eq!(handle.await.unwrap().raw() == 5, uid == ALICE);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn uninvited_server_enrolls_only_as_a_listed_chunkserver() {
    let alone = Alone::with_keys(false).await;
    let not_invited = Err(Error::from(&AccessRefusal::NotInvited {}));
    let (listed, _) = application(LISTED);
    let as_master = pb::CertifyRequest { master: true, ..listed.clone() };
    assert_eq!(alone.enroll(Caller::Stranger, &as_master).await, not_invited);
    let refused = alone.enroll(Caller::Invited(Role::Chunkserver), &as_master).await;
    assert!(matches!(refused, Err(Error::NotLoggedIn { .. })), "{refused:?}");
    let in_clear = alone.service.access.enroll(Request::new(listed.clone())).await;
    assert_eq!(in_clear.map(drop).map_err(Error::from), not_invited);
    assert_eq!(alone.enroll(Caller::Stranger, &application(Uuid::from_bytes([2; 16])).0).await, not_invited);
    assert_eq!(alone.enroll(Caller::Stranger, &listed).await, Ok(()));
    assert_eq!(alone.enroll(Caller::Stranger, &application(LISTED).0).await, not_invited, "it has a key");
    alone.change(AccessChange::SetClosed { is_closed: true, open_metrics: false }).await;
    assert_eq!(alone.enroll(user(BOB), &listed).await, not_invited);
    let for_another_cluster = pb::CertifyRequest { cluster: "ff".repeat(16), ..listed };
    assert_eq!(alone.enroll(Caller::Stranger, &for_another_cluster).await, not_invited, "it learns nothing");
    let refused = alone.enroll(Caller::Invited(Role::Chunkserver), &for_another_cluster).await;
    assert!(matches!(refused, Err(Error::WrongCluster { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_is_renewed_only_for_its_own_unrevoked_key() {
    let alone = Alone::with_keys(true).await;
    let ((request, key), (other, _)) = (application(LISTED), application(LISTED));
    alone.enroll(Caller::Invited(Role::Chunkserver), &request).await.unwrap();
    let renew = async |request: &pb::CertifyRequest| {
        by(chunkserver_with(LISTED, key), alone.service.access.renew(Request::new(request.clone())))
            .await
            .is_ok()
    };
    assert!(renew(&request).await && !renew(&other).await);
    let claiming = pb::CertifyRequest { present_key: other.public_key.clone(), ..other };
    let refused = alone.enroll(Caller::Invited(Role::Chunkserver), &claiming).await;
    assert_eq!(refused, Err(Error::from(&AccessRefusal::HasOtherKey {})));
    alone.change(AccessChange::Revoke { uuid: LISTED }).await;
    assert!(!renew(&request).await);
    let as_master = pb::CertifyRequest { master: true, ..request };
    let refused = alone.enroll(Caller::Invited(Role::Master), &as_master).await;
    assert_eq!(refused, Err(Error::from(&AccessRefusal::Revoked {})));
}

#[tokio::test(flavor = "multi_thread")]
async fn chunkserver_gets_only_its_own_key_for_chunk_tokens() {
    let alone = Alone::with_keys(false).await;
    let server = ServerId::from_raw(alone.register(1, None).await);
    let is_proved =
        async |caller| by(caller, async { alone.service.registry.check_caller_is_server(server) }).await;
    let with_uuid = |uuid| chunkserver_with(uuid, Fingerprint([0; 32]));
    assert_eq!(
        (is_proved(with_uuid(LISTED)).await, is_proved(Caller::Stranger).await),
        (Ok(true), Ok(false))
    );
    assert!(is_proved(with_uuid(Uuid::from_bytes([2; 16]))).await.is_err());

    let update = |report: &pb::AccessReport, has_certificate| {
        alone.service.registry.access_update(server, Some(report), has_certificate).unwrap().unwrap()
    };
    let first = update(&pb::AccessReport::default(), false);
    assert!(first.pass_key.is_empty());
    let report = pb::AccessReport { serial: first.policy.unwrap().serial, ..Default::default() };
    alone.change(AccessChange::RaisePassEpoch { by: 10 }).await;
    let settings = access::settings(&alone.node.view()).unwrap().unwrap();
    let pass_key = server_chunk_token_key(&settings.pass_root.0, server).to_vec().into();
    assert_eq!(update(&report, true), pb::AccessUpdate { policy: None, pass_key, oldest_pass_epoch: 11 });
    alone.change(AccessChange::SetClosed { is_closed: true, open_metrics: false }).await;
    assert!(update(&report, true).policy.is_some(), "the server learns that the cluster is secured");
}

/// A failed read looks like an empty list of revoked keys.
#[tokio::test(flavor = "multi_thread")]
async fn no_policy_or_certificate_is_sent_after_a_failed_read() {
    let alone = Alone::with_keys(true).await;
    let server = ServerId::from_raw(alone.register(1, None).await);
    let (request, _) = application(LISTED);
    let enroll = async || alone.enroll(Caller::Invited(Role::Chunkserver), &request).await;
    let update = || alone.service.registry.access_update(server, Some(&pb::AccessReport::default()), true);
    assert!(enroll().await.is_ok() && update().is_ok());
    alone.node.fail_a_read();
    assert!(update().is_err());
    assert!(enroll().await.is_err());
}

/// A leader that was replaced without noticing would sign keys that its successor has revoked.
#[tokio::test(flavor = "multi_thread")]
async fn leader_confirms_that_it_leads_before_it_signs() {
    let alone = Alone::with_keys(true).await;
    alone.service.context.forget_freshness();
    alone.enroll(Caller::Invited(Role::Chunkserver), &application(LISTED).0).await.unwrap();
    assert!(alone.service.context.fresh_at().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_were_admitted_before_the_keys_are_checked_again() {
    let alone = Alone::with_keys(false).await;
    let (service, hash) = (&alone.service, || vec![1; 32].into());
    let user = Some(holder(UserKind::Admin, 1).into());
    let put = pb::PutUserRequest { user, token_hash: hash(), replace: true, ..Default::default() };
    let answers = [
        service.access.put_user(Request::new(put)).await.err(),
        service.access.remove_user(Request::new(pb::RemoveUserRequest { name: "u1".into() })).await.err(),
        service.access.renew_user(Request::new(pb::RenewUserRequest::default())).await.err(),
        service.access.list_users(Request::new(pb::ListUsersRequest::default())).await.err(),
        service
            .access
            .invite(Request::new(pb::InviteRequest { master: true, secret_hash: hash() }))
            .await
            .err(),
        service.access.revoke(Request::new(pb::RevokeServerRequest { server: 1 })).await.err(),
    ];
    for answer in answers.map(|answer| answer.map(Error::from)) {
        assert!(matches!(answer, Some(Error::NotLoggedIn { .. })), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_gateways_and_administrators_see_the_monitors() {
    let alone = Alone::with_keys(true).await;
    let monitor = holder(UserKind::Monitor, 3);
    alone.change(AccessChange::PutUser { user: monitor, token: Fingerprint([3; 32]), replace: false }).await;
    let identify =
        async |caller| by(caller, alone.service.access.identify(Request::new(Default::default()))).await;
    for (caller, count) in [(admin(), 1), (user(BOB), 0)] {
        assert_eq!(identify(caller).await.unwrap().into_inner().monitors.len(), count);
    }
    let newer = pb::AccessPolicy { serial: u64::MAX, ..Default::default() };
    alone.service.context.access.gate.set_policy(newer).await.unwrap();
    assert!(identify(user(BOB)).await.is_err(), "an outdated state may name an ended CA");
}

#[tokio::test(flavor = "multi_thread")]
async fn proof_of_access_to_the_directory_must_exist() {
    let alone = Alone::with_keys(false).await;
    let request = pb::PrepareAccessRequest { proof: vec![1; 32].into(), ..Default::default() };
    assert!(!alone.service.access.find_proof(Request::new(request)).await.unwrap().into_inner().found);
}

#[tokio::test(flavor = "multi_thread")]
async fn temporary_ca_certifies_nobody() {
    let alone = Alone::start(tempfile::tempdir().unwrap()).await;
    alone.lead().await;
    alone.propose(Command::RaiseLevel { level: LEVEL }).await;
    alone.change(prepare_with_temporary_ca(vec![LISTED]).unwrap()).await;
    let refused = alone.enroll(Caller::Stranger, &application(LISTED).0).await;
    assert!(matches!(refused, Err(Error::Unavailable { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_date_of_the_presented_token_counts() {
    let alone = Alone::with_keys(true).await;
    for (kind, number) in [(UserKind::User, 1_u8), (UserKind::Gateway, 2), (UserKind::Monitor, 3)] {
        let (user, token) = (holder(kind, number.into()), Fingerprint([number; 32]));
        alone.change(AccessChange::PutUser { user, token, replace: false }).await;
    }
    let renew = async |name: &str, ms: u64| {
        alone
            .change(AccessChange::RenewUser { name: name.to_owned(), expires: Some(UnixMs::from_raw(ms)) })
            .await;
    };
    let is_accepted = async |number: u8, acting_for: Option<&str>| {
        let credential =
            Credential::Secret { hash: Fingerprint([number; 32]), acting_for: acting_for.map(Arc::from) };
        alone.service.context.access.authenticate(&credential).await.is_ok()
    };
    assert!(is_accepted(1, None).await);
    renew("u1", 1).await;
    assert!(!is_accepted(1, None).await);
    assert!(!is_accepted(1, None).await, "the cache has the user by now");
    assert!(is_accepted(2, Some("u1")).await);
    renew("u1", u64::MAX).await;
    renew("u2", 1).await;
    assert!(is_accepted(1, None).await);
    assert!(!is_accepted(2, Some("u1")).await);
    for (ms, is_valid) in [(1, false), (u64::MAX, true)] {
        renew("u3", ms).await;
        assert_eq!(alone.service.context.access.gate.is_monitor(Fingerprint([3; 32])), is_valid);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn older_program_cannot_replace_a_token_that_expires() {
    let alone = Alone::with_keys(true).await;
    let user = User { expires: Some(UnixMs::from_raw(1)), ..holder(UserKind::User, BOB) };
    alone.change(AccessChange::PutUser { user, token: Fingerprint([1; 32]), replace: false }).await;
    for knows_expiry in [false, true] {
        let (user, token_hash) = (Some(holder(UserKind::User, BOB).into()), vec![2; 32].into());
        let put = pb::PutUserRequest { user, token_hash, replace: true, knows_expiry, ..Default::default() };
        assert_eq!(by(admin(), alone.service.access.put_user(Request::new(put))).await.is_ok(), knows_expiry);
    }
}
