//! The data plane of a cluster that has keys: each kind of frame from each kind of caller.

use gfs_proto::access::certificate::{CertificateAuthority, PrivateKey, sign_chain};
use gfs_proto::access::chunk_token::{Challenge, ChunkTokenIssuer, ChunkTokens, Right, Terms};
use gfs_proto::access::{
    ChunkTokenCheck, Credential, Fingerprint, Mode, Role, ServerIdentity, Token, secured_error,
    server_chunk_token_key, token_net,
};
use gfs_proto::net::TcpNet;

use super::*;
use crate::data::authorization::{NEWCOMERS_MAX, REFUSED_MAX, UNPROVED_MAX};

const ROOT: [u8; 32] = [7; 32];
const EPOCH: u64 = 10;
/// The version of drafts, so that one chunk access token can serve for all kinds of frames.
const FIRST: ChunkVersion = ChunkVersion::NONE.next();
const REQUESTS: [Kind; 10] = {
    use Kind::{Append, Apply, Committed, Draft, DraftPart, Fetch, Outcome, Push, Read, Write};
    [Push, Write, Append, Apply, Read, Committed, Fetch, Outcome, Draft, DraftPart]
};

fn policy(mode: Mode) -> pb::AccessPolicy {
    pb::AccessPolicy { mode: mode.to_wire(), ..Default::default() }
}

async fn guarded(policy: pb::AccessPolicy) -> (Arc<Fake>, Arc<DataPlane<Fake>>) {
    let handler = fake(1);
    handler.gate.set_policy(policy).await.unwrap();
    refuse_epochs_before(&handler, EPOCH);
    let data = data(&handler);
    (handler, data)
}

fn refuse_epochs_before(handler: &Fake, oldest_epoch: u64) {
    let key = server_chunk_token_key(&ROOT, ServerId::from_raw(handler.server));
    handler.gate.set_pass_check(ChunkTokenCheck { key, oldest_epoch });
}

fn terms(right: Right) -> Terms {
    Terms { epoch: EPOCH, handle: CHUNK, version: FIRST, right }
}

/// A chunk access token that the cluster with this root key has made for this server, whose holder takes it for one of
/// server 1.
fn chunk_token_of(root: &[u8], server: u64, terms: Terms) -> ChunkTokens {
    let servers = [pb::Replica { server, ..Default::default() }];
    let pass = ChunkTokenIssuer::new(root).issue(terms, &servers, pb::Transport::Tls).remove(0);
    vec![pb::Pass { server: 1, ..pass }].into()
}

fn pass(right: Right) -> ChunkTokens {
    chunk_token_of(&ROOT, 1, terms(right))
}

fn certificate(role: Role, uuid: Uuid) -> Option<Credential> {
    Some(Credential::Server(ServerIdentity { role, uuid, key: Fingerprint::of(&uuid.bytes()) }))
}

/// A connection over TLS without a certificate.
const TLS: Option<Credential> = Some(Credential::None);

fn hello() -> pb::HelloMeta {
    pb::HelloMeta { passes: true, ..Default::default() }
}

fn hello_of_a_server() -> pb::HelloMeta {
    pb::HelloMeta { cluster: ClusterId::from_bytes([1; 16]).to_string(), from: 2, ..hello() }
}

struct Caller {
    pipe: DuplexStream,
    greeting: Result<pb::HelloMeta>,
    serving: tokio::task::JoinHandle<()>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Served,
    Refused,
    Ended,
}

impl Caller {
    /// Without a credential, the connection is plain.
    async fn connect(data: &Arc<DataPlane<Fake>>, shown: Option<Credential>, hello: pb::HelloMeta) -> Self {
        let (mut pipe, theirs) = tokio::io::duplex(64 * 1024);
        let (stream, address) = (Box::new(Pipe(theirs)), Some(([127, 0, 0, 1], 1).into()));
        let connection = match shown {
            Some(credential) => Connection::encrypted(stream, address, credential),
            None => Connection::new(stream, address),
        };
        let serving = tokio::spawn(data.clone().serve(connection, CancellationToken::new()));
        frame::write_frame(&mut pipe, &Frame::new(Head::new(Kind::Hello, 0), &hello), &[]).await.unwrap();
        let answer = frame::read_frame(&mut pipe).await.unwrap().unwrap();
        Self { pipe, greeting: answer.into_result().and_then(|answer| answer.meta()), serving }
    }

    /// A valid frame of this kind, for a payload of one byte.
    fn frame(&self, kind: Kind, passes: &ChunkTokens) -> Frame {
        let head = Head::new(kind, 1).of_chunk(CHUNK, FIRST);
        let mut frame = if matches!(kind, Kind::Push | Kind::DraftPart) {
            Frame::with_payload(
                head,
                &pb::PushMeta { data_id: vec![1; 16].into(), ..Default::default() },
                b"x",
            )
        } else if kind == Kind::Apply {
            let kind = pb::MutationKind::Write.into();
            Frame::with_payload(head, &pb::ApplyMeta { kind, length: 1, ..Default::default() }, b"x")
        } else if matches!(kind, Kind::Write | Kind::Append | Kind::Outcome) {
            let request = Some(mutation(1).request.into());
            Frame::with_payload(head, &pb::WriteMeta { request, length: 1, ..Default::default() }, b"x")
        } else if matches!(kind, Kind::Read | Kind::Fetch) {
            Frame::new(Head { length: 1, ..head }, &())
        } else {
            Frame::with_payload(head, &(), b"x")
        };
        let challenge = self.greeting.as_ref().ok().and_then(Challenge::from_greeting);
        if let Some((pass, challenge)) = passes.for_server(ServerId::from_raw(1)).zip(challenge) {
            frame.meta = pass.add_to(&frame.meta, challenge);
        }
        frame
    }

    async fn send_frame(&mut self, frame: &Frame) -> Verdict {
        let payload = &b"x"[..frame.head.payload_length() as usize];
        if frame::write_frame(&mut self.pipe, frame, payload).await.is_err() {
            return Verdict::Ended;
        }
        let answer = tokio::time::timeout(Duration::from_secs(1), frame::read_frame(&mut self.pipe)).await;
        let Ok(answer) = answer else {
            assert_eq!(frame.head.kind, Kind::Committed, "the only question that the handler never answers");
            return Verdict::Served;
        };
        let Some(answer) = answer.unwrap() else { return Verdict::Ended };
        frame::read_and_verify_payload(&mut self.pipe, &answer).await.unwrap().unwrap();
        match answer.into_result() {
            Ok(_) => Verdict::Served,
            Err(error) => {
                assert!(matches!(error, Error::PassRefused { .. } | Error::Denied { .. }), "{error}");
                Verdict::Refused
            }
        }
    }

    async fn send(&mut self, kind: Kind, passes: &ChunkTokens) -> Verdict {
        self.send_frame(&self.frame(kind, passes)).await
    }
}

/// The kinds of frames that are served for this caller.
async fn served(
    data: &Arc<DataPlane<Fake>>,
    shown: Option<Credential>,
    hello: pb::HelloMeta,
    passes: &ChunkTokens,
) -> Vec<Kind> {
    let mut served = Vec::new();
    for kind in Kind::ALL {
        let mut caller = Caller::connect(data, shown.clone(), hello.clone()).await;
        if caller.send(kind, passes).await == Verdict::Served {
            served.push(kind);
        }
    }
    served
}

#[tokio::test(start_paused = true)]
async fn each_caller_is_served_only_its_kinds_of_frames() {
    use Kind::{Append, Apply, Committed, Draft, DraftPart, Fetch, Outcome, Push, Read, Write};
    let revoked = Uuid::from_bytes([4; 16]);
    let list = vec![Fingerprint::of(&revoked.bytes()).to_bytes()];
    let (_, data) = guarded(pb::AccessPolicy { revoked: list, ..policy(Mode::Closed) }).await;
    let none = ChunkTokens::default;
    let server = |uuid| certificate(Role::Chunkserver, uuid);
    let token = Some(Credential::Secret { hash: Fingerprint::of(b"token"), acting_for: None });
    let callers: [(_, _, _, _, &[Kind]); 14] = [
        ("a stranger", None, hello(), none(), &[]),
        ("a stranger with TLS", TLS, hello(), none(), &[]),
        ("an old client", None, pb::HelloMeta::default(), none(), &[]),
        ("a token", token, hello(), none(), &[]),
        ("a pretended chunkserver", TLS, hello_of_a_server(), none(), &[]),
        ("a master", certificate(Role::Master, MEMBER), hello(), none(), &[]),
        ("a revoked chunkserver", server(revoked), hello_of_a_server(), none(), &[]),
        ("a revoked chunkserver as a client", server(revoked), hello(), none(), &[]),
        (
            "a chunkserver",
            server(Uuid::from_bytes([3; 16])),
            hello_of_a_server(),
            none(),
            &[Push, Draft, DraftPart],
        ),
        (
            "a member",
            server(MEMBER),
            hello_of_a_server(),
            none(),
            &[Push, Apply, Committed, Fetch, Draft, DraftPart],
        ),
        ("a reader", TLS, hello(), pass(Right::Read), &[Read]),
        ("a writer", TLS, hello(), pass(Right::Write), &[Push, Write, Append, Outcome]),
        ("both", TLS, hello(), pass(Right::ReadAndWrite), &[Push, Write, Append, Read, Outcome]),
        ("a drafter", TLS, hello(), pass(Right::Draft), &[Draft, DraftPart]),
    ];
    for (name, shown, hello, passes, expected) in callers {
        assert_eq!(served(&data, shown, hello, &passes).await, expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn chunk_tokens_for_anything_else_are_refused() {
    let (handler, data) = guarded(policy(Mode::Closed)).await;
    for right in [Right::ReadAndWrite, Right::Draft] {
        let terms = terms(right);
        for (name, passes) in [
            ("chunk", chunk_token_of(&ROOT, 1, Terms { handle: ChunkHandle::from_raw(6), ..terms })),
            ("server", chunk_token_of(&ROOT, 2, terms)),
            ("epoch", chunk_token_of(&ROOT, 1, Terms { epoch: EPOCH - 1, ..terms })),
            ("cluster", chunk_token_of(&[8; 32], 1, terms)),
        ] {
            assert_eq!(served(&data, TLS, hello(), &passes).await, [], "another {name}");
        }
    }
    assert!(handler.mutated.lock().is_empty() && handler.reads.load(Ordering::Relaxed) == 0);
}

#[tokio::test(start_paused = true)]
async fn recorded_frame_is_worthless_on_another_connection() {
    let (_, data) = guarded(pb::AccessPolicy { plain_data: true, ..policy(Mode::Closed) }).await;
    for kind in
        [Kind::Push, Kind::Write, Kind::Append, Kind::Read, Kind::Outcome, Kind::Draft, Kind::DraftPart]
    {
        let mut holder = Caller::connect(&data, None, hello()).await;
        let frame = holder.frame(
            kind,
            &pass(if matches!(kind, Kind::Draft | Kind::DraftPart) {
                Right::Draft
            } else {
                Right::ReadAndWrite
            }),
        );
        assert_eq!(holder.send_frame(&frame).await, Verdict::Served);
        assert_eq!(Caller::connect(&data, None, hello()).await.send_frame(&frame).await, Verdict::Refused);
    }
}

#[tokio::test(start_paused = true)]
async fn changes_of_the_rules_reach_open_connections() {
    let (handler, data) = guarded(pb::AccessPolicy { plain_data: true, ..policy(Mode::Closed) }).await;
    let (reader, none) = (pass(Right::Read), ChunkTokens::default());
    let mut plain = Caller::connect(&data, None, hello()).await;
    let mut encrypted = Caller::connect(&data, TLS, hello()).await;
    let mut member =
        Caller::connect(&data, certificate(Role::Chunkserver, MEMBER), hello_of_a_server()).await;
    assert_eq!(plain.send(Kind::Read, &reader).await, Verdict::Served);
    assert_eq!(member.send(Kind::Fetch, &none).await, Verdict::Served);

    let revoked = vec![Fingerprint::of(&MEMBER.bytes()).to_bytes()];
    handler.gate.set_policy(pb::AccessPolicy { revoked, ..policy(Mode::Closed) }).await.unwrap();
    assert_eq!(plain.send(Kind::Read, &reader).await, Verdict::Refused);
    assert_eq!(member.send(Kind::Fetch, &none).await, Verdict::Ended);

    assert_eq!(encrypted.send(Kind::Read, &reader).await, Verdict::Served);
    refuse_epochs_before(&handler, EPOCH + 1);
    assert_eq!(encrypted.send(Kind::Read, &reader).await, Verdict::Refused);
    let newer = chunk_token_of(&ROOT, 1, Terms { epoch: EPOCH + 7, ..terms(Right::Read) });
    assert_eq!(encrypted.send(Kind::Read, &newer).await, Verdict::Served);
}

#[tokio::test(start_paused = true)]
async fn secured_server_greets_with_a_number_only() {
    let (handler, data) = guarded(policy(Mode::Closed)).await;
    let other_cluster = pb::HelloMeta { cluster: "ff".repeat(16), ..hello() };
    for hello in [hello(), other_cluster, pb::HelloMeta { server: 9, ..hello() }] {
        let greeting = Caller::connect(&data, TLS, hello).await.greeting.unwrap();
        assert_eq!(greeting.challenge.len(), 16);
        assert_eq!(pb::HelloMeta { challenge: Bytes::new(), ..greeting }, pb::HelloMeta::default());
    }
    let old = pb::HelloMeta { server: 9, ..Default::default() };
    assert_eq!(Caller::connect(&data, None, old).await.greeting, Err(secured_error()));

    // A client that was not told that this is the wrong server is not served when the cluster becomes unsecured.
    let mut misdirected = Caller::connect(&data, TLS, pb::HelloMeta { server: 9, ..hello() }).await;
    handler.gate.set_policy(policy(Mode::Prepared)).await.unwrap();
    assert_eq!(misdirected.send(Kind::Read, &ChunkTokens::default()).await, Verdict::Ended);
}

#[tokio::test(start_paused = true)]
async fn prepared_server_serves_all_and_counts_strangers() {
    let (handler, data) = guarded(policy(Mode::Prepared)).await;
    let expired = chunk_token_of(&ROOT, 1, Terms { epoch: 0, ..terms(Right::Read) });
    assert_eq!(served(&data, None, hello_of_a_server(), &ChunkTokens::default()).await, REQUESTS);
    assert_eq!(served(&data, TLS, hello(), &expired).await, REQUESTS);
    assert_eq!(handler.gate.report().strangers, []);
    let mut old = Caller::connect(&data, None, pb::HelloMeta::default()).await;
    assert_eq!(old.send(Kind::Read, &ChunkTokens::default()).await, Verdict::Served);
    let strangers = handler.gate.report().strangers;
    assert_eq!((&*strangers[0].address, strangers[0].calls), ("127.0.0.1", 1));
    assert_eq!(served(&data, None, pb::HelloMeta::default(), &ChunkTokens::default()).await, REQUESTS);
}

#[tokio::test(start_paused = true)]
async fn stranger_gets_no_memory_and_little_time() {
    let (_, data) = guarded(policy(Mode::Closed)).await;
    let mut stranger = Caller::connect(&data, TLS, hello()).await;
    let (id, payload) = some_data(1);
    let meta = pb::PushMeta { data_id: id.bytes().to_vec().into(), ..Default::default() };
    let frame = Frame::with_payload(Head::new(Kind::Push, 1).of_chunk(CHUNK, FIRST), &meta, &payload.bytes);
    stranger.pipe.write_all(&frame.encode().unwrap()).await.unwrap();
    stranger.pipe.write_all(&payload.bytes[..500_000]).await.unwrap();
    assert_eq!(data.buffer().used_bytes(), 0);
    tokio::time::timeout(UNPROVED_MAX + Duration::from_secs(1), stranger.serving).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn connection_ends_some_time_after_its_last_right() {
    let (handler, data) = guarded(policy(Mode::Closed)).await;
    let mut holder = Caller::connect(&data, TLS, hello()).await;
    assert_eq!(holder.send(Kind::Read, &pass(Right::Read)).await, Verdict::Served);
    tokio::time::sleep(2 * REFUSED_MAX).await;
    refuse_epochs_before(&handler, EPOCH + 1);
    assert_eq!(holder.send(Kind::Read, &pass(Right::Read)).await, Verdict::Refused);
    tokio::time::timeout(REFUSED_MAX + Duration::from_secs(3), holder.serving).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn strangers_do_not_take_the_places_of_clients() {
    let (_, data) = guarded(policy(Mode::Closed)).await;
    let mut early = Caller::connect(&data, TLS, hello()).await;
    assert_eq!(early.send(Kind::Read, &pass(Right::Read)).await, Verdict::Served);
    let mut strangers = Vec::new();
    for _ in 0..5 * NEWCOMERS_MAX {
        strangers.push(Caller::connect(&data, TLS, hello()).await);
    }
    let mut late = Caller::connect(&data, TLS, hello()).await;
    for holder in [&mut early, &mut late] {
        assert_eq!(holder.send(Kind::Read, &pass(Right::Read)).await, Verdict::Served);
    }
    assert!(strangers.iter().filter(|stranger| !stranger.serving.is_finished()).count() <= NEWCOMERS_MAX);
}

/// A server on a free port, with a certificate for this role if one is given.
async fn listening(authority: &CertificateAuthority, role: Option<Role>, policy: pb::AccessPolicy) -> Server {
    let policy = pb::AccessPolicy { authorities: vec![authority.fingerprint().to_bytes()], ..policy };
    let (handler, data) = guarded(policy.clone()).await;
    if let Some(role) = role {
        let (key, now) = (PrivateKey::generate().unwrap(), Environment::real().clock.wall());
        let chain =
            sign_chain(std::slice::from_ref(authority), role, MEMBER, &key.public_key().unwrap(), now);
        handler.gate.set_certificates(&key, chain.unwrap(), policy).await.unwrap();
    }
    let mut listener = Environment::real().net.listen("127.0.0.1:0").await.unwrap();
    let peer = Peer { server: ServerId::from_raw(1), address: listener.local_address().unwrap().to_string() };
    let stop = CancellationToken::new();
    let (gate, serving, stopped) = (handler.gate.clone(), data.clone(), stop.clone());
    tokio::spawn(async move {
        while let Some(Ok(connection)) = stopped.run_until_cancelled(listener.accept()).await {
            if let Ok((connection, _)) = gate.accept(connection).await {
                tokio::spawn(serving.clone().serve(connection, stopped.clone()));
            }
        }
    });
    Server { handler, data, peer, stop }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_takes_the_way_that_its_chunk_token_names() {
    use pb::Transport::{Either, Plain, Tls};
    let authority = CertificateAuthority::generate().unwrap();
    let contact =
        pb::ClusterContact { masters: Vec::new(), authorities: vec![authority.certificate.clone().into()] };
    let net = token_net(Arc::new(TcpNet), vec![Token::generate().unwrap().with_contact(&contact)], None);
    let links = Links::new(&Environment { net: net.unwrap(), ..Environment::real() });
    let plain_data = pb::AccessPolicy { plain_data: true, ..policy(Mode::Closed) };
    for (role, policy, expected) in [
        (Some(Role::Chunkserver), policy(Mode::Closed), &[Tls, Either][..]),
        (Some(Role::Chunkserver), plain_data, &[Tls, Plain, Either]),
        (Some(Role::Master), policy(Mode::Closed), &[]),
        (None, policy(Mode::Prepared), &[Plain, Either]),
    ] {
        let server = listening(&authority, role, policy).await;
        let mut ways = Vec::new();
        for transport in [Tls, Plain, Either] {
            let passes =
                ChunkTokenIssuer::new(&ROOT).issue(terms(Right::Read), &[(&server.peer).into()], transport);
            // More than the buffers of TLS and of the socket hold.
            let range = Range { handle: CHUNK, version: FIRST, offset: 0, length: CONTENT_BYTES as u32 };
            let links = links.showing(&passes.into());
            if let Ok(reply) = links.read(&server.peer, &range, ReadOptions::default(), CALL_TIMEOUT).await {
                assert!(reply.bytes == server.handler.content);
                ways.push(transport);
            }
        }
        assert_eq!(ways, expected, "{role:?}");
    }
}
