//! Replicas of former members stay up to date until a client gets a lease (docs/develop/protocol.md, Older replicas).

use expect_test::expect;

use crate::tests::check;

#[test]
fn former_members_are_up_to_date_until_the_next_lease() {
    check(
        "create /f
         add e2 0 s1,s2,s3 s1
         confirm c1 v1 100
         older c1
         grant c1 v1 s2,s3 s2,s3 s2
         confirm c1 v2 100 from v1/7
         older c1
         grant c1 v2 s3 s3 s3
         confirm c1 v3 100 from v2/0
         older c1
         extend c1v2 200
         older c1
         extend c1v3 200
         older c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2,s3 s1             -> added c1 at #0
            confirm c1 v1 100                -> confirmed v1
            older c1
            grant c1 v1 s2,s3 s2,s3 s2       -> prepared v2
            confirm c1 v2 100 from v1/7      -> confirmed v2
            older c1                         -> v1/7 v2/0
            grant c1 v2 s3 s3 s3             -> prepared v3
            confirm c1 v3 100 from v2/0      -> confirmed v3
            older c1                         -> v1/7 v2/0 v3/0
            extend c1v2 200                  -> extended []
            older c1                         -> v1/7 v2/0 v3/0
            extend c1v3 200                  -> extended [(c1, v3)]
            older c1
        "#]],
    );
}

#[test]
fn changed_content_outdates_replicas_of_former_members() {
    // The adopted content includes mutations that some members lacked, so a replica at the point v1/7 is
    // outdated.
    check(
        "create /f
         add e2 0 s1,s2,s3 s1
         confirm c1 v1 100
         revoke c1 v1 s2,s3 s2,s3 s2
         confirm c1 v2 0 from v1/7
         revoke-older c1 v2 s1,s2 s1,s2 s1
         chunk c1
         confirm c1 v3 0 from v1/8
         older c1
         revoke c1 v3 s1 s1 s1
         confirm c1 v4 0
         older c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2,s3 s1             -> added c1 at #0
            confirm c1 v1 100                -> confirmed v1
            revoke c1 v1 s2,s3 s2,s3 s2      -> prepared v2
            confirm c1 v2 0 from v1/7        -> confirmed v2
            revoke-older c1 v2 s1,s2 s1,s2 s1 -> prepared v3
            chunk c1                         -> c1 v3 confirmed v2 on [s2, s3], pending revocation to [s1, s2] base [s1, s2] primary s1
            confirm c1 v3 0 from v1/8        -> confirmed v3
            older c1                         -> v1/8 v3/0
            revoke c1 v3 s1 s1 s1            -> prepared v4
            confirm c1 v4 0                  -> confirmed v4
            older c1
        "#]],
    );
}

#[test]
fn chunk_with_enough_members_forgets_former_ones() {
    check(
        "create /f
         add e2 0 s1,s2,s3 s1
         confirm c1 v1 100
         revoke c1 v1 s1,s2 s1,s2 s1
         confirm c1 v2 0 from v1/7
         older c1
         revoke c1 v2 s1,s2,s4 s1,s2 s1
         confirm c1 v3 0 from v2/0
         older c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2,s3 s1             -> added c1 at #0
            confirm c1 v1 100                -> confirmed v1
            revoke c1 v1 s1,s2 s1,s2 s1      -> prepared v2
            confirm c1 v2 0 from v1/7        -> confirmed v2
            older c1                         -> v1/7 v2/0
            revoke c1 v2 s1,s2,s4 s1,s2 s1   -> prepared v3
            confirm c1 v3 0 from v2/0        -> confirmed v3
            older c1
        "#]],
    );
}

#[test]
fn replica_of_a_former_member_can_be_accepted() {
    check(
        "create /f
         add e2 0 s1,s2,s3 s1
         accept-older c1 v1 s1
         confirm c1 v1 100
         grant c1 v1 s2,s3 s2,s3 s2
         confirm c1 v2 100
         accept c1 v2 s1
         accept-older c1 v2 s1
         accepted c1
         confirm c1 v3 0
         decisions c1
         chunk c1",
        expect![[r#"
            create /f                        -> file e2 *3 0 chunks
            add e2 0 s1,s2,s3 s1             -> added c1 at #0
            accept-older c1 v1 s1            -> rejected: bad grant: Fresh
            confirm c1 v1 100                -> confirmed v1
            grant c1 v1 s2,s3 s2,s3 s2       -> prepared v2
            confirm c1 v2 100                -> confirmed v2
            accept c1 v2 s1                  -> rejected: bad grant: BaseConfirmed
            accept-older c1 v2 s1            -> prepared v3
            accepted c1                      -> s1 at v3
            confirm c1 v3 0                  -> confirmed v3
            decisions c1                     -> 1
            chunk c1                         -> c1 v3 confirmed v3 on [s1]
        "#]],
    );
}
