//! Tests of sessions and repeated requests, each written as a script.

use expect_test::expect;

use super::check;

#[test]
fn repeated_request_gets_its_first_answer() {
    check(
        "open 1
         create /f #6:1
         rm /f #6:2
         create /f #6:1
         stat /f
         rm /f #6:2
         mkdir /g #6:3
         mkdir /g #6:4
         rm /g #6:5
         mkdir /g #6:4
         stat /g
         mv /x /y #6:1",
        expect![[r#"
            open 1                           -> session k6 until 400
            create /f #6:1                   -> file e2 *3 0 chunks
            rm /f #6:2                       -> e2 in the trash until 1000
            create /f #6:1                   -> file e2 *3 0 chunks (decided at 7)
            stat /f                          -> rejected: /f: not found
            rm /f #6:2                       -> e2 in the trash until 1000 (decided at 8)
            mkdir /g #6:3                    -> directory e3
            mkdir /g #6:4                    -> rejected: /g: exists already
            rm /g #6:5                       -> e3 in the trash until 1000
            mkdir /g #6:4                    -> rejected: /g: exists already (decided at 12)
            stat /g                          -> rejected: /g: not found
            mv /x /y #6:1                    -> rejected: request id k6:1 was used for another command
        "#]],
    );
}

#[test]
fn acknowledged_answers_are_dropped() {
    check(
        "open 1
         create /a #6:1/1
         create /b #6:2/1
         create /c #6:3/3
         create /a #6:1/1
         create /c #6:3/3
         create /d #6:1026/3
         create /e #6:1027/3
         create /e #6:1027/9999
         create /e #6:1027/3
         create /d #6:1026/3
         create /g #6:0
         renew k6 1028
         create /e #6:1027/3
         create /f #6:1028
         ls /",
        expect![[r#"
            open 1                           -> session k6 until 400
            create /a #6:1/1                 -> file e2 *3 0 chunks
            create /b #6:2/1                 -> file e3 *3 0 chunks
            create /c #6:3/3                 -> file e4 *3 0 chunks
            create /a #6:1/1                 -> rejected: k6:1 was acknowledged by the client
            create /c #6:3/3                 -> file e4 *3 0 chunks (decided at 9)
            create /d #6:1026/3              -> file e5 *3 0 chunks
            create /e #6:1027/3              -> rejected: request k6:1027 must wait until request 3 is acknowledged
            create /e #6:1027/9999           -> file e6 *3 0 chunks
            create /e #6:1027/3              -> file e6 *3 0 chunks (decided at 14)
            create /d #6:1026/3              -> rejected: k6:1026 was acknowledged by the client
            create /g #6:0                   -> rejected: k6:0 was acknowledged by the client
            renew k6 1028                    -> renewed until 400
            create /e #6:1027/3              -> rejected: k6:1027 was acknowledged by the client
            create /f #6:1028                -> file e7 *3 0 chunks
            ls /                             -> a=e2 b=e3 c=e4 d=e5 e=e6 f=e7
        "#]],
    );
}

#[test]
fn session_expires_only_by_a_command() {
    check(
        "now 100
         open 1
         open 1
         open 2
         now 300
         renew k6
         now 501
         create /f #8:1
         now 901
         expire 1
         counters
         create /f #6:1
         renew k6
         create /g #8:1
         create /g #8:2
         expire 10
         open 1
         counters",
        expect![[r#"
            now 100
            open 1                           -> session k6 until 500
            open 1                           -> session k6 until 500
            open 2                           -> session k8 until 500
            now 300
            renew k6                         -> renewed until 700
            now 501
            create /f #8:1                   -> file e2 *3 0 chunks
            now 901
            expire 1                         -> 1 sessions expired, more are due
            counters                         -> 1 files, 1 directories, 0 chunks, 1 sessions
            create /f #6:1                   -> rejected: session k6 has expired: open a new one
            renew k6                         -> rejected: session k6 has expired: open a new one
            create /g #8:1                   -> file e2 *3 0 chunks (decided at 10)
            create /g #8:2                   -> file e3 *3 0 chunks
            expire 10                        -> 0 sessions expired
            open 1                           -> session k17 until 1301
            counters                         -> 2 files, 1 directories, 0 chunks, 2 sessions
        "#]],
    );
}

#[test]
fn requests_of_a_closed_session_are_refused() {
    check(
        "open 1
         open 2
         create /f #6:1
         close k6
         counters
         create /f #6:1
         create /g #6:2
         close k6
         open 1
         ls /",
        expect![[r#"
            open 1                           -> session k6 until 400
            open 2                           -> session k7 until 400
            create /f #6:1                   -> file e2 *3 0 chunks
            close k6                         -> 1 sessions expired
            counters                         -> 1 files, 1 directories, 0 chunks, 1 sessions
            create /f #6:1                   -> rejected: session k6 has expired: open a new one
            create /g #6:2                   -> rejected: session k6 has expired: open a new one
            close k6                         -> rejected: session k6 has expired: open a new one
            open 1                           -> session k13 until 400
            ls /                             -> f=e2
        "#]],
    );
}
