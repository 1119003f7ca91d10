//! The names that the kernel remembers, and the calls that it repeats because such a name was outdated.
//!
//! The kernel turns a path into an inode with names that are up to a second old. If a call fails with `ESTALE`, the kernel
//! looks up all names again and repeats the call, but only once. So the second attempt must not be refused for the same
//! reason. The mount recognises it by the calling thread.
//!
//! `mkdir`, `mknod`, `symlink` and `link` are not repeated if the lookup of their new name fails. So a lookup is only refused if
//! the name exists.
//!
//! Before the kernel uses an expired name, it *revalidates* it: it sends a lookup that looks like any other. If the answer
//! is an error or another inode, the kernel ignores the answer, drops the name, and sends the lookup again.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use gfs_client::{Attributes, EntryId};
use gfs_proto::cache::BoundedCache;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::caches::sent_names::{NamesInUse, SentNames};
use crate::caches::timeouts::{FRESH, MISSING};

/// Number of names to remember: about as many as can be listed while the kernel may use the first one.
const NAMES_MAX: usize = 50_000;
/// Number of refused calls, and of contended names, to remember.
const REFUSALS_MAX: usize = 10_000;
/// Maximum number of names of one path that are checked.
const DEPTH_MAX: usize = gfs_proto::path::PATH_DEPTH_MAX;
/// How long after its expiry a name can still be in use, by a call that began earlier.
const IN_USE: Duration = Duration::from_secs(1);
/// How long a busy machine may take to repeat a refused call.
pub(crate) const REPEATED_WITHIN: Duration = Duration::from_secs(3);

/// The thread that makes a call.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Caller(pub(crate) u32);

impl Caller {
    /// The number of all threads outside of this process's pid namespace.
    const UNKNOWN: Self = Self(0);
}

/// Stands for a name in a directory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct NameHash(u64);

impl NameHash {
    fn of(at: (EntryId, &str)) -> Self {
        let mut hasher = DefaultHasher::new();
        at.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// The name under which the kernel last got an entry.
#[derive(Clone, Debug)]
struct GivenName {
    directory: EntryId,
    name: Box<str>,
    /// The entry's change counter at that time.
    change: u64,
    /// Whether the kernel may use the name without asking.
    is_cached: bool,
    /// Until when a call may rely on the name.
    until: Instant,
    /// A name that the file has lost to a rename on another host, and until when a call may rely on it.
    former: Option<(NameHash, Instant)>,
    /// How many answers with this entry the kernel has not forgotten yet.
    references: u64,
}

impl GivenName {
    fn hash(&self) -> NameHash {
        NameHash::of((self.directory, &self.name))
    }
}

/// The last call of a thread that was answered with `ESTALE`.
#[derive(Clone, Debug)]
struct Refusal {
    /// The outdated name and those above it, as far as the thread has not looked them up again.
    names: Vec<NameHash>,
    until: Instant,
    /// Whether the refused call was a revalidation, so that the kernel has ignored the refusal.
    is_ignored: bool,
    /// Whether the thread has looked up a whole path since.
    is_repeated: bool,
    /// The file at the end of that path, until the thread looks up another name.
    found: Option<(NameHash, EntryId)>,
    /// The file name that the retry has looked up, until the thread calls an operation or looks up another name.
    unused: Option<NameHash>,
    /// The name of the file whose `open` was refused, until the thread opens a file again.
    opening: Option<NameHash>,
    /// The last name in the target of the last symbolic link that the thread has looked up since.
    link_target: Option<String>,
}

impl Refusal {
    /// Whether a lookup belongs to the second attempt of an `open`. While other threads use the name, the kernel may look
    /// it up any number of times in one attempt.
    fn is_opening_again(&self, lookup: &Lookup<'_>, entry: &Attributes) -> bool {
        let is_step = |name| name == NameHash::of(lookup.at) || entry.is_symlink();
        self.opening.is_some_and(is_step) && self.until > lookup.began
    }
    /// Whether a lookup is most likely a step through a symbolic link in the second attempt of the refused call.
    fn is_following_link(&self, lookup: &Lookup<'_>, entry: &Attributes) -> bool {
        let is_step = match &self.link_target {
            Some(target) => target == lookup.at.1,
            None => entry.is_symlink(),
        };
        is_step && !self.is_ignored && !self.is_repeated && self.until > lookup.began
    }
}

/// What has happened to a name since it was first found outdated.
#[derive(Clone, Copy, Debug, Default)]
struct Contention {
    outdated: Option<Instant>,
    /// The last answer with this name.
    answered: Option<(EntryId, Instant)>,
    /// When an answer last had another entry than the one before.
    replaced: Option<Instant>,
    /// When two answers last overlapped.
    shared: Option<Instant>,
}

fn is_recent(time: Option<Instant>) -> bool {
    time.is_some_and(|time| time.elapsed() < REPEATED_WITHIN)
}

/// A lookup by the kernel.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lookup<'a> {
    pub(crate) caller: Caller,
    pub(crate) at: (EntryId, &'a str),
    /// The entry that the kernel has under this name, if the lookup is a revalidation.
    pub(crate) revalidated: Option<EntryId>,
    /// Whether the name may well change again before the kernel uses it, or the call can't be repeated once more.
    pub(crate) is_contended: bool,
    pub(crate) began: Instant,
}

/// Locked briefly, never across `.await`.
#[derive(Debug, Default)]
pub(crate) struct KernelNames(Mutex<Names>);

#[derive(Debug, Default)]
struct Names {
    by_id: BoundedCache<EntryId, GivenName, NAMES_MAX>,
    /// The names that the kernel has, also the expired ones.
    by_name: BoundedCache<NameHash, EntryId, NAMES_MAX>,
    contended: BoundedCache<NameHash, Contention, REFUSALS_MAX>,
    /// When a program here has last renamed an entry to a name.
    renamed_to: BoundedCache<NameHash, Instant, REFUSALS_MAX>,
    refusals: BoundedCache<Caller, Refusal, REFUSALS_MAX>,
    sent: SentNames,
    /// When `sent` was last emptied.
    sent_taken: Option<Instant>,
}

impl KernelNames {
    pub(crate) fn begin_lookup<'a>(&self, caller: Caller, at: (EntryId, &'a str)) -> Lookup<'a> {
        let names = self.0.lock();
        let (hash, began) = (NameHash::of(at), Instant::now());
        let is_repetition =
            names.refusals.peek(&caller).is_some_and(|last| last.until > began && !last.is_repeated);
        let is_contended = is_repetition || names.is_contended(hash);
        Lookup { caller, at, revalidated: names.by_name.peek(&hash).copied(), is_contended, began }
    }
    /// Notes that a lookup is answered with an entry. Returns how long the kernel may use the name: at most `valid`.
    pub(crate) fn finish_lookup(&self, lookup: &Lookup<'_>, entry: &Attributes, valid: Duration) -> Duration {
        let mut names = self.0.lock();
        let hash = NameHash::of(lookup.at);
        // Threads that can't be told apart are refused only once, or they would take each other's second attempts.
        let former =
            names.former_name(hash, entry, Instant::now()).filter(|_| lookup.caller != Caller::UNKNOWN);
        let valid = if lookup.is_contended || former.is_some() {
            Duration::ZERO
        } else {
            names.limit(valid, lookup.began)
        };
        names.insert(lookup.at, entry, valid, former, 1);
        names.record_answer(hash, entry.id, lookup.began);
        if lookup.revalidated.is_some_and(|known| known != entry.id) {
            names.by_name.remove(&hash);
        } else if let Some(refusal) = names.refusals.get(&lookup.caller) {
            refusal.names.retain(|name| *name != hash);
            let ends_path = entry.is_file() && !refusal.is_repeated && !refusal.is_ignored;
            refusal.found = ends_path.then_some((hash, entry.id));
            refusal.unused = (ends_path || refusal.unused == Some(hash)).then_some(hash);
            refusal.is_repeated |= entry.is_file();
            if entry.is_symlink() {
                refusal.link_target = entry.target.rsplit('/').next().map(str::to_owned);
            }
        }
        valid
    }
    /// Notes that a lookup has found nothing. Returns how long the kernel may rely on that.
    pub(crate) fn record_missing(&self, at: (EntryId, &str), began: Instant) -> Duration {
        let mut names = self.0.lock();
        let valid = names.limit(MISSING, began);
        names.sent.record(at, valid);
        valid
    }
    /// The names that the kernel may use without asking. It gets no time for the answers to lookups that are under way.
    pub(crate) fn take_sent(&self) -> NamesInUse {
        let mut names = self.0.lock();
        names.sent_taken = Some(Instant::now());
        names.sent.take()
    }
    pub(crate) fn send_uncached_for(&self, time: Duration) {
        self.0.lock().sent.send_uncached_for(time);
    }
    /// Notes that a thread's call has ended, because a name is missing.
    pub(crate) fn end_call(&self, caller: Caller) {
        self.0.lock().refusals.remove(&caller);
    }
    /// Notes how a thread's `open` has ended: `refused` is the file that was gone.
    pub(crate) fn end_open(&self, caller: Caller, refused: Option<EntryId>) {
        let mut names = self.0.lock();
        let name = refused.and_then(|id| names.by_id.peek(&id)).map(GivenName::hash);
        if let Some(last) = names.refusals.get(&caller).filter(|_| caller != Caller::UNKNOWN) {
            (last.opening, last.unused) = (name, None);
        }
    }
    /// Whether this thread's retry after `ESTALE` has looked up its file, but has not called an operation on it yet.
    pub(crate) fn has_unused_answer(&self, caller: Caller) -> bool {
        self.0.lock().refusals.peek(&caller).is_some_and(|last| last.unused.is_some())
    }
    /// Notes that a thread has called an operation, such as `getattr`. Its next lookup then no longer repeats the previous one.
    pub(crate) fn record_use(&self, caller: Caller) {
        if let Some(last) = self.0.lock().refusals.get(&caller) {
            last.unused = None;
        }
    }
    /// How long the kernel may use a name of a listing: at most `valid`.
    pub(crate) fn validity_of_listed(
        &self,
        directory: EntryId,
        entry: &Attributes,
        valid: Duration,
    ) -> Duration {
        let names = self.0.lock();
        let (hash, now) = (NameHash::of((directory, &entry.name)), Instant::now());
        let is_doubtful = names.is_contended(hash) || names.former_name(hash, entry, now).is_some();
        if is_doubtful { Duration::ZERO } else { names.sent.limit(valid) }
    }
    pub(crate) fn record_listed(&self, directory: EntryId, entry: &Attributes, valid: Duration) {
        let mut names = self.0.lock();
        let at = (directory, entry.name.as_str());
        let (hash, now) = (NameHash::of(at), Instant::now());
        let former = names.former_name(hash, entry, now);
        names.insert(at, entry, valid, former, 1);
        names.record_answer(hash, entry.id, now);
    }
    /// Notes that a program has made an entry or a hard link.
    pub(crate) fn record_made(&self, at: (EntryId, &str), entry: &Attributes) {
        self.0.lock().insert(at, entry, FRESH, None, 1);
    }
    /// Notes the new name of an entry that a program has renamed.
    pub(crate) fn record_renamed(&self, at: (EntryId, &str), entry: &Attributes) {
        let mut names = self.0.lock();
        names.insert(at, entry, FRESH, None, 0);
        names.renamed_to.insert(NameHash::of(at), Instant::now());
    }
    /// Notes that the kernel drops a name.
    pub(crate) fn remove(&self, at: (EntryId, &str)) {
        self.0.lock().by_name.remove(&NameHash::of(at));
    }
    /// Notes that the kernel has forgotten `count` answers with this entry.
    pub(crate) fn forget(&self, id: EntryId, count: u64) {
        let mut names = self.0.lock();
        let Some(given) = names.by_id.get(&id) else { return };
        given.references = given.references.saturating_sub(count);
        let (hash, is_unused) = (given.hash(), given.references == 0);
        if is_unused && names.by_name.peek(&hash) == Some(&id) {
            names.by_name.remove(&hash);
        }
    }

    /// The directory in which the kernel last found an entry.
    pub(crate) fn directory_of(&self, id: EntryId) -> Option<EntryId> {
        self.0.lock().by_id.peek(&id).map(|given| given.directory)
    }
    /// Whether a call that arrived at this time may have reached the entry by a name.
    pub(crate) fn is_named(&self, id: EntryId, time: Instant) -> bool {
        let names = self.0.lock();
        let given = names.by_id.peek(&id).filter(|given| given.until > time);
        given.is_some_and(|given| names.by_name.peek(&given.hash()) == Some(&id))
    }
    /// Whether the kernel may still use a name that the found entry has lost.
    pub(crate) fn has_other_name(&self, lookup: &Lookup<'_>, entry: &Attributes) -> bool {
        self.0.lock().other_name(NameHash::of(lookup.at), entry, lookup.began).is_some()
    }
    /// Whether a lookup may belong to the kernel's retry after `ESTALE`. The program would see a second `ESTALE` as an error.
    pub(crate) fn may_be_second_attempt(&self, lookup: &Lookup<'_>, entry: &Attributes) -> bool {
        let names = self.0.lock();
        let hash = NameHash::of(lookup.at);
        // While several threads follow a name that keeps changing, the mount can't tell which lookups are revalidations,
        // and could refuse a call twice. It only takes that risk if programs here rename files to this name.
        let is_unclear = names
            .contended
            .peek(&hash)
            .is_some_and(|name| is_recent(name.replaced) && is_recent(name.shared));
        let is_only_read = is_unclear && !is_recent(names.renamed_to.peek(&hash).copied());
        // If another thread has given the kernel an older file under this name meanwhile, the kernel asks again in the same attempt.
        let is_replaced = names.contended.peek(&hash).is_some_and(|name| is_recent(name.replaced));
        let may_ask_again = is_replaced && lookup.caller != Caller::UNKNOWN;
        let is_second_attempt = names.refusals.peek(&lookup.caller).is_some_and(|last| {
            let asks_again = may_ask_again && last.unused == Some(hash) && last.until > lookup.began;
            asks_again || last.is_following_link(lookup, entry) || last.is_opening_again(lookup, entry)
        });
        is_only_read || is_second_attempt
    }
    /// Whether the calling thread, in its retry after `ESTALE`, has just found this same entry under another name. That happens
    /// if it renames a file that another host has meanwhile moved to the same target.
    pub(crate) fn may_be_target_of_repeated_rename(&self, lookup: &Lookup<'_>, entry: &Attributes) -> bool {
        let names = self.0.lock();
        let found = names.refusals.peek(&lookup.caller).and_then(|last| last.found);
        found.is_some_and(|(name, id)| id == entry.id && name != NameHash::of(lookup.at))
    }
    /// The part of an entry's path that the kernel may have followed without asking at this time, and the directory where
    /// that part begins.
    pub(crate) fn cached_path(&self, id: EntryId, time: Instant) -> Option<(EntryId, String)> {
        let names = self.0.lock();
        let cached = names.upwards(id).take_while(|given| given.is_cached && given.until > time);
        let cached: Vec<&GivenName> = cached.collect();
        let path: Vec<&str> = cached.iter().rev().map(|given| &*given.name).collect();
        Some((cached.last()?.directory, path.join("/")))
    }
    /// The last name of an entry.
    pub(crate) fn name_of(&self, id: EntryId) -> Option<(EntryId, String)> {
        self.0.lock().by_id.peek(&id).map(|given| (given.directory, given.name.to_string()))
    }
    /// A directory, and those above it.
    pub(crate) fn directories_from(&self, directory: EntryId) -> Vec<EntryId> {
        let names = self.0.lock();
        std::iter::once(directory).chain(names.upwards(directory).map(|given| given.directory)).collect()
    }

    /// Notes that the last name of an entry is outdated.
    pub(crate) fn mark_outdated(&self, id: EntryId) {
        let mut names = self.0.lock();
        if let Some(name) = names.by_id.peek(&id).map(GivenName::hash) {
            names.mark_outdated(name);
        }
    }
    /// Whether the last name of an entry was outdated a moment ago.
    pub(crate) fn is_contended(&self, id: EntryId) -> bool {
        let names = self.0.lock();
        names.by_id.peek(&id).is_some_and(|given| names.is_contended(given.hash()))
    }
    /// Notes that a call is to be refused because the name `at` is outdated. Returns false if the call is the repetition
    /// of such a call, and must not be refused again.
    pub(crate) fn try_refuse(&self, caller: Caller, at: (EntryId, &str), is_revalidation: bool) -> bool {
        let mut names = self.0.lock();
        let (hash, now) = (NameHash::of(at), Instant::now());
        let until = now + REPEATED_WITHIN;
        names.mark_outdated(hash);
        let earlier =
            names.refusals.peek(&caller).filter(|last| last.until > now && last.names.contains(&hash));
        if earlier.is_some_and(|earlier| !earlier.is_ignored) {
            return false;
        }
        let is_ignored = is_revalidation && earlier.is_none();
        let path = std::iter::once(hash).chain(names.upwards(at.0).map(GivenName::hash)).collect();
        names.refusals.insert(
            caller,
            Refusal {
                names: path,
                until,
                is_ignored,
                is_repeated: false,
                found: None,
                unused: None,
                opening: None,
                link_target: None,
            },
        );
        true
    }
}

impl Names {
    /// How long the kernel may use the answer to a lookup that began at this time: at most `valid`.
    fn limit(&self, valid: Duration, began: Instant) -> Duration {
        if self.sent_taken.is_some_and(|taken| began <= taken) {
            Duration::ZERO
        } else {
            self.sent.limit(valid)
        }
    }
    /// The names of an entry and of the directories above it.
    fn upwards(&self, id: EntryId) -> impl Iterator<Item = &GivenName> {
        std::iter::successors(self.by_id.peek(&id), |given| self.by_id.peek(&given.directory)).take(DEPTH_MAX)
    }
    /// Whether a name was outdated a moment ago.
    fn is_contended(&self, name: NameHash) -> bool {
        self.contended.peek(&name).is_some_and(|name| is_recent(name.outdated))
    }
    fn mark_outdated(&mut self, name: NameHash) {
        let before = self.contended.peek(&name).copied().unwrap_or_default();
        self.contended.insert(name, Contention { outdated: Some(Instant::now()), ..before });
    }
    fn record_answer(&mut self, name: NameHash, id: EntryId, began: Instant) {
        let Some(name) = self.contended.get(&name) else { return };
        let now = Instant::now();
        let Some((last, answered)) = name.answered.replace((id, now)) else { return };
        if last != id {
            name.replaced = Some(now);
        }
        if answered > began {
            name.shared = Some(now);
        }
    }
    /// A name besides `found` that the kernel has for an entry, although the entry may have lost it.
    fn other_name(&self, found: NameHash, entry: &Attributes, time: Instant) -> Option<(NameHash, Instant)> {
        let given = self.by_id.peek(&entry.id)?;
        // A file with hard links that has not changed at all has lost no name.
        let is_other_link = !entry.is_directory() && entry.links > 1 && entry.change == given.change;
        let last = (!is_other_link).then(|| (given.hash(), given.until));
        let is_in_use = |(name, until): &(NameHash, Instant)| {
            *name != found && *until > time && self.by_name.peek(name) == Some(&entry.id)
        };
        given.former.into_iter().chain(last).find(is_in_use)
    }
    /// The outdated name that the kernel keeps after it has got the name `found`. It keeps only one name of a directory.
    fn former_name(&self, found: NameHash, entry: &Attributes, now: Instant) -> Option<(NameHash, Instant)> {
        self.other_name(found, entry, now).filter(|_| !entry.is_directory())
    }
    fn insert(
        &mut self,
        at: (EntryId, &str),
        entry: &Attributes,
        valid: Duration,
        former: Option<(NameHash, Instant)>,
        new_references: u64,
    ) {
        let before = self.by_id.peek(&entry.id);
        let references = before.map_or(0, |before| before.references) + new_references;
        let moved_from = before.filter(|_| entry.is_directory()).map(GivenName::hash);
        if let Some(old) = moved_from.filter(|old| self.by_name.peek(old) == Some(&entry.id)) {
            self.by_name.remove(&old);
        }
        let given = GivenName {
            directory: at.0,
            name: at.1.into(),
            change: entry.change,
            is_cached: !valid.is_zero(),
            until: Instant::now() + valid + IN_USE,
            former,
            references,
        };
        self.sent.record(at, valid);
        self.by_name.insert(given.hash(), entry.id);
        self.by_id.insert(entry.id, given);
    }
}

#[cfg(test)]
mod tests;
