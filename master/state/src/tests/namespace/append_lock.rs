//! The locks for appends across the border of a chunk.

use crate::schema::command::BORDER_LOCKS_LEVEL;
use crate::tests::user_sessions::{Users, at, denial, make, user, with_mode};
use crate::{Changes, Command, Condition, EntryKind, KindFilter};

#[test]
fn only_writers_of_a_file_use_its_border_lock() {
    let mut users = Users::at_cluster_version(BORDER_LOCKS_LEVEL - 1);
    let (alice, bob) = (user(2001, &[]), user(2002, &[]));
    let lock = format!("/.gfs-put-{:016x}", users.add("/f", 2001, 0o644).raw());
    let take = make(&lock, EntryKind::File {}, Changes::default());
    let (only, condition) = (KindFilter::Any {}, Condition::default());
    let free = Command::Remove { at: at(&lock), recursive: false, only, forever: true, condition };
    assert!(denial(users.run(&alice, take.clone())).is_some(), "older masters refuse it");
    users.admin(Command::RaiseLevel { level: BORDER_LOCKS_LEVEL }).unwrap();
    for other in [
        make(&lock, EntryKind::File {}, with_mode(0o666)),
        make(&lock, EntryKind::Directory {}, Changes::default()),
        make(&lock.replace("put-0", "put-+"), EntryKind::File {}, Changes::default()),
    ] {
        assert!(denial(users.run(&alice, other)).is_some());
    }
    assert!(denial(users.run(&bob, take.clone())).is_some());
    users.run(&alice, take).unwrap();
    assert_eq!((users.entry(&lock).more.owner, users.entry(&lock).mode()), (None, 0o644));
    assert!(denial(users.run(&bob, free.clone())).is_some());
    users.run(&alice, free).unwrap();
}
