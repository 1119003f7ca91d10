//! The scenarios, the seeded bugs (one per rule of the protocol), and the variants that must be as safe as
//! the protocol.

macro_rules! flags {
    ($name:ident: $($item:ident = $bit:expr, $text:expr;)*) => {
        #[expect(non_upper_case_globals, reason = "flags have the names of the guards in docs/develop/protocol.md")]
        pub(crate) mod $name { $(pub(crate) const $item: u64 = 1 << $bit;)* pub(crate) const ALL: &[(&str, u64, &str)] = &[$((stringify!($item), $item, $text),)*]; }
    };
}
flags! { bug:
    ack_early = 0, "the primary counts a mutation as committed when all members but one have applied it";
    no_fence_wait = 1, "a grant is confirmed before the fence of an excluded member has run out";
    no_reconcile = 2, "members store the version but keep their own content";
    version_reuse = 3, "a new leader forgets an unconfirmed version and hands it out again";
    single_commit = 4, "the prepare alone makes the grant current";
    truncate_to_commit = 5, "reconcile cuts to what the new primary knows to be committed";
    dirty_read = 6, "a replica with mutations in flight answers without asking the primary";
    restart_is_clean = 7, "a restarted replica treats all its content as committed";
    server_fence_only = 8, "a heartbeat answer lets a server serve all its chunks again, without a check of each chunk";
    validate_ignores_pending = 9, "validation looks at the confirmed members only, not at a pending grant";
    late_answer_validates = 10, "a heartbeat answer older than the revocation validates the chunk again";
    current_by_version = 11, "any replica with version >= confirmed counts as current, even if it only joined an unconfirmed grant";
    primary_survives_restart = 12, "a restarted primary goes on under its lease";
    version_not_durable = 13, "a restart may bring back the version before the last one stored";
    adopt_twice = 14, "a member adopts the reconciled content again when a late duplicate arrives";
    retry_acked_at_once = 15, "a repeated request is acknowledged before its mutation is committed";
    ids_not_content = 16, "the request ids do not travel with the content to the next primary";
    seal_told_early = 17, "clients are sent to the next chunk before the seal is on all members";
    next_without_asking = 18, "a client goes to the next chunk without asking whether the sealed one has its record";
    confirm_not_cas = 19, "a confirm is applied although a later grant was prepared";
    answer_without_quorum = 20, "a deposed leader answers heartbeats";
    no_term_wait = 21, "a new leader treats a server as fenced if it never answered that server's heartbeats";
    old_version_applied = 22, "members apply mutations that were ordered at an older version";
    gap_applied = 23, "a member applies a mutation although it has missed the one before";
    committed_before_confirm = 24, "the new primary answers from the reconciled content before the confirm";
    clone_without_grant = 25, "a clone is listed as a member without a new version";
    power_cut_ignored = 26, "a replica that lost unsynced records in a power cut serves and counts as whole (durability `replicated`)";
    snapshot_under_lease = 27, "a snapshot does not revoke the lease";
    copy_without_bump = 28, "copy on write does not raise the old chunk's version";
    bump_before_map = 29, "copy on write raises the version first and maps the file to the copy later";
    adopt_in_place = 30, "the copy into a joiner counts as done when it starts";
    late_activation = 31, "a late activation message makes a server primary, whatever has happened since, even a restart";
    partial_forgotten = 35, "a joiner, or a replica that lost power, counts as whole when it has stored the version, before it adopts";
    unfenced_primary_reads = 37, "an active primary serves reads though its fence ran out";
    fence_before_prepare = 36, "the leader waits for the fence before the prepare is in the log, not between prepare and confirm";
    older_forgotten = 32, "only members of the last confirmed grant count as current, although older replicas hold the same content";
    told_before_forgotten = 33, "clients get a lease while older replicas still count as current";
    cut_before_store = 38, "a file is truncated before every member has stored the revocation of the chunk that it loses";
    cut_with_some_left_out = 39, "a file is truncated while the revocation of the chunk excludes a server, if that server's fence has run out";
    older_by_version = 34, "an older replica counts as current if it adopted the right version, even if it lacks later mutations";
    draft_published_early = 45, "a file is published when all members but one have its content";
    draft_published_late = 46, "a file is published although its draft was given up, so that members may have deleted it";
    open_draft_swept = 47, "members delete a draft as garbage although its file may still be published";
    draft_unsynced = 48, "a member answers before the content of a draft is durable, so that a power cut leaves an empty chunk";
    draft_repeated = 49, "a draft is sent again, so that a late copy revives the content that a member had before it lost its disk";
    bump_keeps_readers = 50, "the grant that raises the old chunk's version after a copy on write keeps the readers of earlier versions";
    cut_with_readers_kept = 51, "a file is truncated under a grant whose members have kept the readers of earlier versions";
    former_member_keeps_readers = 52, "a former member that returns with an older replica keeps the readers of earlier versions";
    moved_while_used = 53, "a server takes over the copy of a disk that its first server still uses";
    kept_after_writer = 54, "members keep their own content in a bulk grant, although the last grant had a writer";
}
flags! { variant:
    shortest = 40, "reconcile picks the shortest base member instead of the longest (durability `synced` only)";
    own_content = 41, "reconcile takes the new primary's own content, longer or not (durability `synced` only)";
    ask_from_anywhere = 42, "a replica whose fence has run out asks a validated primary of its version, and serves what the primary calls committed";
    ask_anyone = 43, "a validated replica asks the primary of its version, and trusts the answer even if the primary's fence has run out";
    writes_only = 44, "no fence wait and no reads: writes are safe without any clock";
}

#[derive(Clone, Copy)]
pub(crate) struct Config {
    pub(crate) name: &'static str,
    /// The servers that are members at the start, as a bit mask.
    pub(crate) members: u8,
    pub(crate) max_version: u8,
    pub(crate) requests: u32,
    pub(crate) seal: bool,
    pub(crate) snapshot: bool,
    /// The file may be truncated: it loses the chunk, or keeps a copy of the chunk's first records.
    pub(crate) truncation: bool,
    pub(crate) deaths: u8,
    pub(crate) cuts: u8,
    /// Servers outside `members` may join.
    pub(crate) join: bool,
    /// Heartbeat answers arrive at once, so that there are fewer states. This hides no bug as long as servers
    /// ignore expired answers, because then a late answer only delays reads.
    pub(crate) prompt: bool,
    /// A grant may be confirmed before a client asks for its lease. Until a client asks, older replicas with
    /// the same content count as current. Without this flag every grant is made for a client that asks.
    pub(crate) unasked: bool,
    /// After the first lease, no client asks for another one. The leader never changes, and abandons a grant
    /// only if a member dies. In such a run, if some live replica holds everything, at least one live replica
    /// must count as current.
    pub(crate) quiet: bool,
    /// The chunk begins as the draft of a small file.
    pub(crate) draft: bool,
    /// How many replicas may be lost with a disk while the server keeps running.
    pub(crate) losses: u8,
    /// The disk of a lost replica may go into a server that has none of the chunk.
    pub(crate) moves: bool,
    /// A grant without a writer that follows another one may be a bulk grant.
    pub(crate) bulk: bool,
    pub(crate) flags: u64,
}

impl Config {
    /// Whether the chunk can lose its place in the file. Only then does it matter which version a reader names.
    pub(crate) fn replaces_chunk(&self) -> bool {
        self.snapshot || self.truncation
    }
}

pub(crate) const fn config(name: &'static str, members: u8, max_version: u8, requests: u32) -> Config {
    Config {
        name,
        members,
        max_version,
        requests,
        seal: false,
        snapshot: false,
        truncation: false,
        deaths: 0,
        cuts: 0,
        join: true,
        prompt: false,
        unasked: false,
        quiet: false,
        draft: false,
        losses: 0,
        moves: false,
        bulk: false,
        flags: 0,
    }
}

/// Two servers, each of which must be able to serve while the other is away.
pub(crate) const OLDER_TWO: Config =
    Config { unasked: true, prompt: true, join: false, ..config("older-two", 0b011, 4, 1) };

/// A snapshot, while servers leave and return with older replicas.
pub(crate) const SNAPSHOT_OLDER: Config =
    Config { name: "snapshot-older", snapshot: true, requests: 0, quiet: true, ..OLDER_TWO };

/// A small file is published, and then written and repaired.
pub(crate) const DRAFT: Config =
    Config { draft: true, prompt: true, cuts: 1, losses: 1, ..config("draft", 0b011, 3, 1) };

/// A disk goes into another server.
pub(crate) const MOVED_DISK: Config =
    Config { unasked: true, prompt: true, losses: 1, moves: true, ..config("moved-disk", 0b011, 3, 1) };

/// A small file is moved by a bulk grant, and then written.
pub(crate) const BULK: Config = Config { name: "bulk", bulk: true, ..DRAFT };

pub(crate) const SCENARIOS: &[Config] = &[
    Config { deaths: 1, ..config("joiner", 0b011, 3, 1) },
    Config { deaths: 1, ..config("three-members", 0b111, 3, 1) },
    Config { prompt: true, ..config("joiner-four", 0b011, 4, 1) },
    Config { prompt: true, ..config("four-versions", 0b111, 4, 1) },
    Config { prompt: true, ..config("two-requests", 0b111, 3, 2) },
    Config { seal: true, ..config("seal", 0b111, 2, 2) },
    Config { prompt: true, seal: true, ..config("seal-three", 0b111, 3, 1) },
    Config { cuts: 2, prompt: true, ..config("power", 0b111, 3, 1) },
    Config { snapshot: true, prompt: true, join: false, ..config("snapshot", 0b011, 4, 1) },
    Config { snapshot: true, prompt: true, ..config("snapshot-joiner", 0b011, 4, 1) },
    Config { truncation: true, ..config("truncation", 0b011, 3, 1) },
    Config { unasked: true, quiet: true, deaths: 1, prompt: true, ..config("reboots", 0b111, 3, 1) },
    Config { name: "reboots-two", quiet: true, deaths: 1, ..OLDER_TWO },
    Config { unasked: true, prompt: true, ..config("older", 0b111, 3, 1) },
    OLDER_TWO,
    SNAPSHOT_OLDER,
    Config { name: "older-power", cuts: 1, max_version: 3, ..OLDER_TWO },
    MOVED_DISK,
    Config { name: "moved-only-disk", members: 0b001, cuts: 1, losses: 2, ..MOVED_DISK },
    DRAFT,
    Config { name: "draft-three", members: 0b111, ..DRAFT },
    Config { name: "draft-older", unasked: true, ..DRAFT },
    BULK,
    Config { name: "bulk-older", unasked: true, ..BULK },
    Config { name: "bulk-snapshot", snapshot: true, requests: 0, cuts: 0, losses: 0, ..BULK },
    Config { bulk: true, prompt: true, ..config("bulk-after-writes", 0b011, 3, 1) },
];
