//! Tests of chunks, grants and leases, each written as a script.

use expect_test::expect;
use gfs_proto::id::{ChunkHandle, ChunkVersion, ServerId};
use gfs_proto::time::UnixMs;

use crate::tests::check;
use crate::tests::script::World;
use crate::{Applied, Command, Framed, GrantStep, Proposal};

#[test]
fn second_client_gets_the_chunk_that_the_first_added() {
    check(
        "create /f
         add e2 0 s1,s2,s3 s1
         add e2 0 s2,s3,s4 s2
         chunk c1
         add e2 2 s1 s1
         add e2 1 s2 s2
         pending
         add e1 0 s1 s1
         add e9 0 s1 s1
         counters",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2,s3 s1             -> added c1 at #0
            add e2 0 s2,s3,s4 s2             -> found c1 at #0
            chunk c1                         -> c1 v1 confirmed v0 on [], pending fresh grant to [s1, s2, s3] base [s1, s2, s3] primary s1
            add e2 2 s1 s1                   -> rejected: the file has 1 chunks, not 2
            add e2 1 s2 s2                   -> added c2 at #1
            pending                          -> [c1, c2]
            add e1 0 s1 s1                   -> rejected: e1: not a file
            add e9 0 s1 s1                   -> rejected: e9: not found
            counters                         -> 1 files, 1 directories, 2 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn chunk_members_are_distinct_registered_servers() {
    check(
        "create /f
         add e2 0 - s1
         add e2 0 s1,s1 s1
         add e2 0 s1,s9 s1
         add e2 0 s1,s2 s3
         add e2 0 s1,s2,s3,s4,s1,s2,s3,s4,s1,s2,s3,s4,s1,s2,s3,s4,s1 s1
         counters",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 - s1                    -> rejected: bad grant: Members
            add e2 0 s1,s1 s1                -> rejected: bad grant: Members
            add e2 0 s1,s9 s1                -> rejected: bad grant: Members
            add e2 0 s1,s2 s3                -> rejected: bad grant: Primary
            add e2 0 s1,s2,s3,s4,s1,s2,s3,s4,s1,s2,s3,s4,s1,s2,s3,s4,s1 s1 -> rejected: bad grant: Members
            counters                         -> 1 files, 1 directories, 0 chunks, 0 sessions
        "#]],
    );
}

#[test]
fn grant_takes_two_commits_and_a_new_version() {
    check(
        "create /f
         add e2 0 s1,s2,s3 s1
         confirm c1 v1 @60
         chunk c1
         grant c1 v1 s1,s2,s4 s1,s2 s2
         chunk c1
         grant c1 v1 s1 s1 s1
         grant c1 v2 s1,s3 s1,s3 s3
         confirm c1 v2 @90
         confirm c1 v3 @90
         confirm c1 v3 @95
         chunk c1
         confirm c1 v1 @99
         pending
         grant c9 v1 s1 s1 s1
         confirm c9 v1 @1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2,s3 s1             -> added c1 at #0
            confirm c1 v1 @60                -> confirmed v1
            chunk c1                         -> c1 v1 confirmed v1 on [s1, s2, s3], leased to s1 until 60
            grant c1 v1 s1,s2,s4 s1,s2 s2    -> prepared v2
            chunk c1                         -> c1 v2 confirmed v1 on [s1, s2, s3], pending grant to [s1, s2, s4] base [s1, s2] primary s2
            grant c1 v1 s1 s1 s1             -> rejected: c1 is at v2, not v1
            grant c1 v2 s1,s3 s1,s3 s3       -> prepared v3
            confirm c1 v2 @90                -> rejected: c1 is at v3, not v2
            confirm c1 v3 @90                -> confirmed v3
            confirm c1 v3 @95                -> confirmed v3
            chunk c1                         -> c1 v3 confirmed v3 on [s1, s3], leased to s3 until 90
            confirm c1 v1 @99                -> rejected: c1 is at v3, not v1
            pending                          -> []
            grant c9 v1 s1 s1 s1             -> rejected: c9: no such chunk here
            confirm c9 v1 @1                 -> rejected: c9: no such chunk here
        "#]],
    );
}

/// Guards current_by_version and single_commit: s4 joined a grant that was never confirmed, so it has a high
/// version but no confirmed content.
#[test]
fn only_confirmed_members_can_be_the_base() {
    check(
        "create /f
         add e2 0 s1,s2 s1
         confirm c1 v1 @60
         grant c1 v1 s1,s4 s1 s1
         grant c1 v2 s4 s4 s4
         grant c1 v2 s2,s4 s2,s4 s2
         grant c1 v2 s2,s4 s2 s4
         grant c1 v2 s2,s4 s1 s1
         grant c1 v2 s2,s4 s2,s2 s2
         grant c1 v2 s2,s4 - s2
         fresh c1 v2 s3,s4 - s3
         grant c1 v2 s2,s4 s2 s2
         chunk c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2 s1                -> added c1 at #0
            confirm c1 v1 @60                -> confirmed v1
            grant c1 v1 s1,s4 s1 s1          -> prepared v2
            grant c1 v2 s4 s4 s4             -> rejected: bad grant: BaseConfirmed
            grant c1 v2 s2,s4 s2,s4 s2       -> rejected: bad grant: BaseConfirmed
            grant c1 v2 s2,s4 s2 s4          -> rejected: bad grant: Primary
            grant c1 v2 s2,s4 s1 s1          -> rejected: bad grant: Base
            grant c1 v2 s2,s4 s2,s2 s2       -> rejected: bad grant: Base
            grant c1 v2 s2,s4 - s2           -> rejected: bad grant: Base
            fresh c1 v2 s3,s4 - s3           -> rejected: bad grant: Fresh
            grant c1 v2 s2,s4 s2 s2          -> prepared v3
            chunk c1                         -> c1 v3 confirmed v1 on [s1, s2], pending grant to [s2, s4] base [s2] primary s2
        "#]],
    );
}

/// Guard confirm_not_cas: a grant that was replaced by a later one can't be confirmed.
#[test]
fn confirm_of_a_replaced_grant_is_refused() {
    check(
        "create /f
         add e2 0 s1,s2 s1
         confirm c1 v1 @60
         grant c1 v1 s1 s1 s1
         grant c1 v2 s2 s2 s2
         confirm c1 v2 @60
         chunk c1
         confirm c1 v3 @60
         chunk c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2 s1                -> added c1 at #0
            confirm c1 v1 @60                -> confirmed v1
            grant c1 v1 s1 s1 s1             -> prepared v2
            grant c1 v2 s2 s2 s2             -> prepared v3
            confirm c1 v2 @60                -> rejected: c1 is at v3, not v2
            chunk c1                         -> c1 v3 confirmed v1 on [s1, s2], pending grant to [s2] base [s2] primary s2
            confirm c1 v3 @60                -> confirmed v3
            chunk c1                         -> c1 v3 confirmed v3 on [s2], leased to s2 until 60
        "#]],
    );
}

#[test]
fn members_of_a_never_confirmed_chunk_start_empty() {
    check(
        "create /f
         add e2 0 s1,s2 s1
         grant c1 v1 s1,s2 s1 s1
         fresh c1 v1 s3,s4 - s3
         confirm c1 v1 @60
         confirm c1 v2 @60
         chunk c1
         fresh c1 v2 s3 - s3",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2 s1                -> added c1 at #0
            grant c1 v1 s1,s2 s1 s1          -> rejected: bad grant: Fresh
            fresh c1 v1 s3,s4 - s3           -> prepared v2
            confirm c1 v1 @60                -> rejected: c1 is at v2, not v1
            confirm c1 v2 @60                -> confirmed v2
            chunk c1                         -> c1 v2 confirmed v2 on [s3, s4], leased to s3 until 60
            fresh c1 v2 s3 - s3              -> rejected: bad grant: Fresh
        "#]],
    );
}

#[test]
fn grant_that_allows_no_mutations_ends_the_lease() {
    check(
        "create /f
         add e2 0 s1,s2 s1
         confirm c1 v1 @60
         revoke c1 v1 s1,s2 s1,s2 s1
         extend c1v1 @120
         extend c1v2 @120
         confirm c1 v2 @120
         chunk c1
         extend c1v2 @120",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2 s1                -> added c1 at #0
            confirm c1 v1 @60                -> confirmed v1
            revoke c1 v1 s1,s2 s1,s2 s1      -> prepared v2
            extend c1v1 @120                 -> extended []
            extend c1v2 @120                 -> extended []
            confirm c1 v2 @120               -> confirmed v2
            chunk c1                         -> c1 v2 confirmed v2 on [s1, s2]
            extend c1v2 @120                 -> extended []
        "#]],
    );
}

#[test]
fn extension_with_a_wrong_version_is_ignored() {
    check(
        "create /f
         add e2 0 s1 s1
         add e2 1 s2 s2
         confirm c1 v1 @60
         extend c1v1,c2v1,c9v1 @100
         chunk c1
         extend c1v1 @90
         extend c1v2 @190
         chunk c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1 s1                   -> added c1 at #0
            add e2 1 s2 s2                   -> added c2 at #1
            confirm c1 v1 @60                -> confirmed v1
            extend c1v1,c2v1,c9v1 @100       -> extended [(c1, v1)]
            chunk c1                         -> c1 v1 confirmed v1 on [s1], leased to s1 until 100
            extend c1v1 @90                  -> extended [(c1, v1)]
            extend c1v2 @190                 -> extended []
            chunk c1                         -> c1 v1 confirmed v1 on [s1], leased to s1 until 100
        "#]],
    );
}

#[test]
fn steps_of_a_batch_succeed_and_fail_like_single_commands() {
    let mut alone = World::with_attributes();
    alone.run_lines(
        "level 24; create /f; add e2 0 s1,s2 s1; confirm c1 v1 @60; add e2 1 s1,s2 s1; confirm c2 v1 @60",
    );
    let mut together = alone.clone();
    let [first, second] = [1, 2].map(ChunkHandle::from_raw);
    let prepare = |handle, version| Command::PrepareGrant {
        handle,
        expected_version: ChunkVersion::from_raw(version),
        members: [1, 2, 3].map(ServerId::from_raw).to_vec(),
        base: [1, 2].map(ServerId::from_raw).to_vec(),
        primary: ServerId::from_raw(1),
        writer: false,
        fresh: false,
    };
    let confirm = |handle| Command::ConfirmRevocation {
        handle,
        version: ChunkVersion::from_raw(2),
        sources: Vec::new(),
        length: 9,
    };
    let commands =
        [prepare(first, 7), prepare(second, 1), confirm(first), prepare(first, 1), confirm(second)];
    let propose = |command| Proposal::internal(UnixMs::from_raw(0), command);
    let failed = commands.clone().map(|command| alone.apply(&propose(command)).reply.is_err());
    assert_eq!(failed, [true, false, true, false, false]);
    let steps = commands.iter().filter_map(GrantStep::of).map(Framed).collect();
    let reply = together.apply(&propose(Command::GrantSteps { steps })).reply;
    assert_eq!(reply, Ok(Applied::GrantSteps { refused: vec![0, 2] }));
    for line in ["chunk c1", "chunk c2", "pending"] {
        assert_eq!(together.line(line), alone.line(line));
    }
}
