//! Tests of the refusals for outdated names.

use gfs_client::{Entry, EntryKind};
use gfs_proto::time::UnixMs;

use super::*;

const OLD: (EntryId, &str) = (EntryId::ROOT, "old");
const NEW: (EntryId, &str) = (EntryId::ROOT, "new");
const THREAD: Caller = Caller(7);

fn entry(id: u64, kind: EntryKind) -> Attributes {
    let (id, never) = (EntryId::from_raw(id), UnixMs::from_raw(0));
    let name = String::new();
    Entry { id, kind, name, created: never, modified: never, replication: 3, chunk_count: 0 }.into()
}

/// Answers a lookup as the mount does. Returns how long the name is valid; `None` for `ESTALE`.
fn look_up(names: &KernelNames, at: (EntryId, &str), found: &Attributes) -> Option<Duration> {
    let lookup = names.begin_lookup(THREAD, at);
    let is_doubtful = names.has_other_name(&lookup, found) && !names.may_be_second_attempt(&lookup, found);
    if is_doubtful && names.try_refuse(THREAD, at, lookup.revalidated.is_some()) {
        names.remove(at);
        return None;
    }
    Some(names.finish_lookup(&lookup, found, FRESH))
}

#[tokio::test(start_paused = true)]
async fn each_call_for_a_moved_file_is_refused_once() {
    let (names, file) = (KernelNames::default(), entry(9, EntryKind::File));
    assert_eq!(look_up(&names, OLD, &file), Some(FRESH));
    let uncached = Some(Duration::ZERO);
    assert_eq!([(); 2].map(|()| look_up(&names, NEW, &file)), [None, uncached]);
    // The next call begins with a revalidation, whose refusal the kernel ignores.
    assert_eq!([(); 3].map(|()| look_up(&names, NEW, &file)), [None, None, uncached]);
    tokio::time::advance(REPEATED_WITHIN).await;
    assert_eq!(look_up(&names, NEW, &file), Some(FRESH));
}

#[tokio::test(start_paused = true)]
async fn repeated_call_is_not_refused_for_another_reason() {
    let names = KernelNames::default();
    let (replaced, replacing) = (entry(8, EntryKind::File), entry(9, EntryKind::File));
    look_up(&names, NEW, &replaced);
    look_up(&names, OLD, &replacing);
    assert!(names.try_refuse(THREAD, NEW, false), "the open of the replaced file");
    assert_eq!([(); 2].map(|()| look_up(&names, NEW, &replacing)), [Some(Duration::ZERO); 2]);
}

#[tokio::test(start_paused = true)]
async fn repeated_open_may_look_its_name_up_many_times() {
    let names = KernelNames::default();
    let (replaced, replacing) = (entry(8, EntryKind::File), entry(9, EntryKind::File));
    look_up(&names, NEW, &replaced);
    look_up(&names, OLD, &replacing);
    assert!(names.try_refuse(THREAD, NEW, false));
    names.end_open(THREAD, Some(replaced.id));
    assert_eq!([(); 4].map(|()| look_up(&names, NEW, &replacing)), [Some(Duration::ZERO); 4]);
    names.end_open(THREAD, None);
    assert_eq!(look_up(&names, NEW, &replacing), None, "the next call may be a rename");
}

#[tokio::test(start_paused = true)]
async fn repeated_call_may_look_a_replaced_name_up_again_until_it_uses_the_file() {
    let uses: [fn(&KernelNames); 2] =
        [|names| names.record_use(THREAD), |names| names.end_open(THREAD, None)];
    for use_file in uses {
        let names = KernelNames::default();
        let (mut replaced, replacing) = (entry(8, EntryKind::File), entry(9, EntryKind::File));
        replaced.name = NEW.1.into();
        look_up(&names, OLD, &replacing);
        assert_eq!(look_up(&names, NEW, &replacing), None);
        // Other threads list the directory, and have their own lookups refused.
        names.record_listed(NEW.0, &replaced, FRESH);
        names.remove(NEW);
        assert_eq!([(); 4].map(|()| look_up(&names, NEW, &replacing)), [Some(Duration::ZERO); 4]);
        assert!(names.has_unused_answer(THREAD));
        use_file(&names);
        assert_eq!(look_up(&names, NEW, &replacing), None, "the next call may be a rename");
    }
}

#[tokio::test(start_paused = true)]
async fn each_rename_to_one_target_is_refused() {
    let names = KernelNames::default();
    for file in [8, 9].map(|id| entry(id, EntryKind::File)) {
        look_up(&names, OLD, &file);
        assert_eq!(look_up(&names, NEW, &file), None);
        // The second attempt misses the old name.
        names.remove(OLD);
        names.end_call(THREAD);
    }
}

#[tokio::test(start_paused = true)]
async fn moved_link_to_a_moved_file_costs_one_refusal() {
    let names = KernelNames::default();
    let (mut link, file) = (entry(8, EntryKind::File), entry(9, EntryKind::File));
    (link.kind, link.target) = (gfs_client::Kind::Symlink, "./new".to_owned());
    let (old_link, new_link) = ((EntryId::ROOT, "old link"), (EntryId::ROOT, "new link"));
    look_up(&names, old_link, &link);
    look_up(&names, OLD, &file);
    assert_eq!(look_up(&names, new_link, &link), None);
    assert!(look_up(&names, new_link, &link).is_some() && look_up(&names, NEW, &file).is_some());
}

#[tokio::test(start_paused = true)]
async fn hard_links_and_forgotten_names_are_no_moves() {
    let (names, mut file) = (KernelNames::default(), entry(9, EntryKind::File));
    file.links = 2;
    assert_eq!([OLD, NEW].map(|at| look_up(&names, at, &file)), [Some(FRESH); 2]);
    file.change += 1;
    names.forget(file.id, 1);
    let lookup = names.begin_lookup(THREAD, OLD);
    assert!(names.has_other_name(&lookup, &file) && !names.may_be_second_attempt(&lookup, &file));
    names.forget(file.id, 1);
    assert_eq!(look_up(&names, OLD, &file), Some(FRESH));
}

#[tokio::test(start_paused = true)]
async fn cached_path_ends_at_an_expired_name() {
    let names = KernelNames::default();
    let [top, middle, bottom] = [5, 6, 7].map(|id| entry(id, EntryKind::Directory));
    look_up(&names, OLD, &top);
    tokio::time::advance(FRESH + IN_USE).await;
    look_up(&names, (top.id, "a"), &middle);
    look_up(&names, (middle.id, "b"), &bottom);
    assert_eq!(names.cached_path(bottom.id, Instant::now()), Some((top.id, "a/b".to_owned())));
    assert_eq!(names.cached_path(top.id, Instant::now()), None);
}
