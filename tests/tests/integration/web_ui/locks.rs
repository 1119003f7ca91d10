//! The screen of locks: who sees which, and who may end a holder.

use gfs_client::fs::{Changes, ErrorKind};
use gfs_tests::{Cluster, Shape, TIMEOUT, gfs_binary};

use super::visitor::{Visitor, get};
use crate::files::locks::until_waiting;
use crate::security::authentication::{Person, closed};

#[tokio::test(flavor = "multi_thread")]
async fn users_see_their_locks_and_administrators_end_them() {
    let cluster = Cluster::start(closed()).await.unwrap();
    let fs = cluster.connect().await.unwrap();
    let admin = Visitor::enter(cluster.gfs(&["page"]).unwrap());
    let ui_of = |name, flags| {
        Visitor::enter(Person::with_token(&cluster, name, flags).command(&gfs_binary().unwrap(), &["page"]))
    };
    let (user, monitor) = (ui_of("ann", &["--uid", "2001"]), ui_of("screen", &["--monitor"]));
    assert!(admin.get("locks").body.contains("No file is locked"));

    let (path, shown) = ("/<img src=x>\u{202e}", r"/&lt;img src=x&gt;\u{202e}");
    fs.create("/private").changes(Changes::new().mode(0o600)).await.unwrap();
    let _private = fs.lock("/private").range(3..8).await.unwrap();
    let held = fs.lock(path).await.unwrap();
    let waiting = tokio::spawn(fs.lock(path).wait(TIMEOUT).into_future());
    let session = until_waiting(&fs, 1).await.iter().find(|lock| lock.token == held.token()).unwrap().session;
    let (action, typed) = (format!("do=end-holder&session={session}"), format!("typed=k{session}"));

    let (screen, dialog) = (admin.get("locks").body, admin.get(&format!("ask?{action}")).body);
    for part in [shown, "/private", "bytes 3\u{2013}7", "(tester)", "Evict the holder"] {
        assert!(screen.contains(part), "{part}: {screen}");
    }
    assert!(dialog.contains(shown) && dialog.contains(&format!("gfs locks --end=k{session}")), "{dialog}");
    assert!([screen, dialog].iter().all(|html| !html.contains("<img src=x") && !html.contains('\u{202e}')));
    assert!(!admin.get("locks?find=priv").body.contains(shown));
    let screen = user.get("locks").body;
    assert!(
        screen.contains(shown) && !screen.contains("/private") && !screen.contains("Evict the holder"),
        "{screen}"
    );
    assert_eq!(monitor.get("locks").status, 403);

    assert!(user.act(&action, &typed).is_err() && admin.act(&action, "typed=yes").is_err());
    held.fs().write("/data", "x").await.unwrap();
    admin.act(&action, &typed).unwrap();
    assert!(waiting.await.unwrap().unwrap().token() > held.token());
    assert_eq!(held.release().await.unwrap_err().kind(), ErrorKind::LockLost);
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_of_masters_names_no_locked_file() {
    let cluster = Cluster::start(Shape { closed: false, ..Shape::default() }).await.unwrap();
    let _held = cluster.connect().await.unwrap().lock("/merger-plans").await.unwrap();
    for (path, is_served) in [("/", true), ("/servers", true), ("/locks", false)] {
        let answer = get(&cluster.masters()[0], path);
        assert_eq!(answer.body.contains("<main"), is_served, "{path}");
        assert!(!answer.body.contains("merger") && !answer.body.contains("href=\"locks\""), "{answer:?}");
    }
}
