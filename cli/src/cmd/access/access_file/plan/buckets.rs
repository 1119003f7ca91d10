//! The part of a plan that is about buckets.

use std::time::Duration;

use gfs_client::fs::{ObjectLock, RetentionMode, UserKind, Versioning};
use gfs_gateway::bucket_configuration::{self, Setting};
use gfs_gateway::keys::KeyUser;

use super::{Action, LeftOut, Planner, differing};
use crate::cmd::access::access_file::cluster::PresentBucket;
use crate::cmd::access::access_file::description::{BucketEntry, Owner, Subject};
use crate::cmd::access::access_file::steps::{BucketAccess, Ownership, Step, Storage};
use crate::files::remote_path::join_path;

/// Owns a bucket between two owners. It is not root, because a policy that root has stored would come into force again.
const NOBODY: u32 = u32::MAX - 1;
const STICKY: u32 = 0o1000;
/// What the masters give a new directory, and a new lock.
const NEW_MODE: u32 = 0o755;
const LONGEST_RETENTION: Duration = Duration::from_secs(3653 * 86_400);

/// A bucket as it is, and as it is described.
struct Pair<'a> {
    name: &'a str,
    subject: Subject,
    wanted: &'a BucketEntry,
    present: &'a PresentBucket,
}

/// An ownership that gives nobody a right that one of the two doesn't give.
fn stricter(old: Ownership, new: Ownership) -> Ownership {
    let mode = (old.mode & new.mode) | ((old.mode | new.mode) & STICKY);
    if (old.owner, old.group) == (new.owner, new.group) {
        return Ownership { mode, ..new };
    }
    // Some users change their class, so the group and the others keep only what all classes have.
    let common = (mode >> 6) & (mode >> 3) & mode & 0o7;
    let owner = if old.owner == new.owner { new.owner } else { NOBODY };
    Ownership { owner, group: old.group, mode: (mode & !0o77) | (common << 3) | common }
}

impl Planner<'_> {
    pub(super) fn plan_buckets(&mut self) {
        let (described, cluster) = (self.wanted, self.cluster);
        let has_foreign_versions = cluster.root_has_versions;
        let missing = PresentBucket { is_empty: true, has_foreign_versions, ..PresentBucket::default() };
        for (name, wanted) in &described.buckets {
            let (old, subject) = (cluster.buckets.get(name), Subject::Bucket(name.clone()));
            let path = join_path(&cluster.root, name);
            if cluster.obstacles.contains(&path) {
                self.refuse(
                    &subject,
                    "",
                    format!("{path} is not a directory: move it away, or choose another name"),
                );
                continue;
            }
            self.plan_bucket(
                &Pair { name, subject, wanted, present: old.unwrap_or(&missing) },
                old.is_none(),
            );
        }
    }

    fn plan_bucket(&mut self, pair: &Pair<'_>, is_new: bool) {
        let (name, present) = (pair.name.to_owned(), &pair.present.entry);
        let old = Ownership {
            owner: if let Some(Owner::Uid(uid)) = present.owner { uid } else { 0 },
            group: present.group.unwrap_or(0),
            mode: present.mode.unwrap_or(NEW_MODE),
        };
        let new = self.ownership(pair, old);
        let mut names = differing([
            ("owner", new.owner != old.owner),
            ("group", new.group != old.group),
            ("mode", new.mode != old.mode),
        ]);
        let ownership = if is_new { pair.wanted.mode.is_some() } else { new != old }.then_some(new);
        let settings = self.changed_settings(pair, new, ownership.is_some(), &mut names);
        let storage = self.changed_storage(pair, &mut names);
        let limits_rights = settings.iter().any(|it| matches!(it, Setting::Policy(_) | Setting::Block(_)));
        let access = BucketAccess { ownership, settings };
        if is_new {
            self.report(Action::Add, &pair.subject, Vec::new());
            self.found.closing.push(Step::MakeBucket(name.clone(), access.clone()));
        } else if !names.is_empty() {
            self.report(Action::Change, &pair.subject, names);
            // One step is enough if nothing else decides who may use the bucket.
            let has_others = !self.found.principals.is_empty() || self.found.closes_for_gateways;
            let has_both = ownership.is_some() && limits_rights;
            if has_both || (has_others && (ownership.is_some() || limits_rights)) {
                let narrow =
                    BucketAccess { ownership: ownership.map(|new| stricter(old, new)), ..access.clone() };
                self.found.closing.push(Step::NarrowBucket(name.clone(), narrow));
                self.found.closes_for_gateways = true;
            }
        }
        self.found.closing.extend(storage.map(|storage| Step::SetStorage(name.clone(), Box::new(storage))));
        if ownership.is_some() || !access.settings.is_empty() {
            self.found.opening.push(Step::FinishBucket(name, access));
        }
    }

    fn ownership(&mut self, pair: &Pair<'_>, old: Ownership) -> Ownership {
        let owner = match &pair.wanted.owner {
            None => old.owner,
            Some(Owner::Uid(uid)) => *uid,
            Some(Owner::User(name)) => match self.found.users.get(name) {
                Some(user) => user.uid,
                None if name == "root" => 0,
                None => {
                    let text = format!(
                        "there will be no user {name:?} after this file is applied: add a table for the user below [users], or write a uid"
                    );
                    self.refuse(&pair.subject, "owner", text);
                    0
                }
            },
        };
        Ownership {
            owner,
            group: pair.wanted.group.unwrap_or(old.group),
            mode: pair.wanted.mode.unwrap_or(old.mode),
        }
    }

    /// The settings of S3 that change. Adds their names to `names`.
    fn changed_settings(
        &mut self,
        pair: &Pair<'_>,
        ownership: Ownership,
        has_new_ownership: bool,
        names: &mut Vec<&'static str>,
    ) -> Vec<Setting> {
        let (wanted, present, left_out) = (pair.wanted, &pair.present.entry, self.left_out);
        let policy = left_out.choose(&wanted.policy, &present.policy);
        // A stored policy remembers the bucket's owner and mode, and the uids of its users.
        let has_new_uid =
            |(name, uid): (&String, &u32)| self.found.users.get(name).is_some_and(|it| it.uid != *uid);
        let is_outdated = wanted.policy.as_ref().is_some_and(|text| !text.is_empty())
            && (has_new_ownership || pair.present.policy_users.iter().any(has_new_uid));
        // Only a description with a mode undoes the `chmod` with which somebody has hidden the bucket.
        let stays_hidden = wanted.mode.is_none() && pair.present.hidden_policy.as_ref() == Some(&policy);
        if stays_hidden {
            self.found.notes.push(format!(
                "the mode of {} hides it from the public: add a mode to publish it",
                pair.name
            ));
        }
        // Guard dormant_allow: an `Allow` that is off is missing from `present`, but another owner or mode can turn it on.
        let is_stated = wanted.policy.is_some() || left_out != LeftOut::Keep;
        let could_change = pair.present.has_stored_allow && has_new_ownership;
        let must_go = pair.present.has_stored_allow && wanted.policy.as_deref() == Some("");
        if could_change && !is_stated {
            self.found.notes.push(format!(
                "the new owner or mode of {} may turn its policy off or on: add the policy to the file",
                pair.name
            ));
        }
        let differs = policy != present.policy.clone().unwrap_or_default();
        let is_policy_new =
            !stays_hidden && (is_outdated || differs || must_go || (could_change && is_stated));
        if is_policy_new && !policy.is_empty() {
            self.check_policy(pair, &policy, ownership);
        }
        let encryption = left_out.changed(&wanted.is_encrypted, &present.is_encrypted);
        let changed = [
            ("policy", is_policy_new.then_some(Setting::Policy(policy))),
            ("public-access-block", left_out.changed(&wanted.block, &present.block).map(Setting::Block)),
            ("cors", left_out.changed(&wanted.cors, &present.cors).map(Setting::Cors)),
            ("lifecycle", self.changed_lifecycle(pair)),
            ("tags", left_out.changed(&wanted.tags, &present.tags).map(Setting::Tags)),
            ("encryption", encryption.map(Setting::Encryption)),
        ];
        names.extend(changed.iter().filter(|(_, setting)| setting.is_some()).map(|(name, _)| *name));
        changed.into_iter().filter_map(|(_, setting)| setting).collect()
    }

    fn check_policy(&mut self, pair: &Pair<'_>, text: &str, ownership: Ownership) {
        let needs = match bucket_configuration::check_bucket_policy(pair.name, text) {
            Ok(needs) => needs,
            Err(text) => return self.refuse(&pair.subject, "policy", text),
        };
        let users = || self.found.users.values().filter(|user| user.kind == UserKind::User);
        let (mut wrong, mut notes, bucket) = (Vec::new(), Vec::new(), pair.name);
        let is_key = |name: &String| self.found.keys.contains(name);
        let is_user =
            |name: &String| users().any(|user| user.name == *name) && !needs.allowed_keys.contains(name);
        for name in &needs.allowed {
            if !is_key(name) && !is_user(name) {
                wrong.push(format!(
                    "the principal {name:?} will be neither an ordinary user nor a key: add it to the file"
                ));
            } else if is_key(name) && is_user(name) {
                notes.push(format!(
                    "the policy of {bucket} allows the user {name}: for the key, write arn:aws:iam::key:user/{name}"
                ));
            }
        }
        for name in needs.denied.iter().filter(|name| !is_key(name) && !is_user(name)) {
            notes.push(format!(
                "the policy of {bucket} denies {name:?}, who is neither a user nor a key: check the name"
            ));
        }
        notes.extend(needs.is_public.then(|| format!("the policy of {bucket} allows public access")));
        let Ownership { owner, mode, .. } = ownership;
        if needs.has_allow
            && owner != 0
            && !self.cluster.is_unsecured
            && !users().any(|user| user.uid == owner)
        {
            wrong.push(format!(
                "an Allow grants the permissions of the bucket's owner, but no user will have the uid {owner}: choose another owner"
            ));
        }
        let was_hidden = pair.wanted.mode.is_none() && pair.present.hidden_policy.is_some();
        if needs.has_allow_for_everybody && (was_hidden || !bucket_configuration::can_be_public(mode)) {
            wrong.push(format!("the mode {mode:o} hides the bucket from the public: write mode = \"750\""));
        }
        let block = self.left_out.choose(&pair.wanted.block, &pair.present.entry.block);
        if needs.is_public && block.block_policy && pair.wanted.block.is_none() {
            wrong.push(
                "the bucket's public access block forbids a public policy: add public-access-block = false"
                    .to_owned(),
            );
        }
        self.found.notes.append(&mut notes);
        for text in wrong {
            self.refuse(&pair.subject, "policy", text);
        }
        if needs.tests_encryption {
            let note = format!(
                "the policy of {} asks for encryption, which needs gateways with --disks-encrypted",
                pair.name
            );
            self.found.notes.push(note);
        }
    }

    fn changed_lifecycle(&mut self, pair: &Pair<'_>) -> Option<Setting> {
        let (wanted, present) = (pair.wanted, &pair.present.entry);
        let rules = self.left_out.choose(&wanted.lifecycle, &present.lifecycle);
        let name = self
            .left_out
            .choose(&wanted.lifecycle_user, &present.lifecycle_user)
            .filter(|_| !rules.is_empty());
        let user = name
            .as_ref()
            .map(|name| self.key_user(name).map(|user| KeyUser { name: name.clone(), uid: user.uid }));
        let has_new_uid = matches!(&user, Some(Ok(user)) if Some(user.uid) != pair.present.lifecycle_uid);
        if rules == present.lifecycle.clone().unwrap_or_default()
            && name == present.lifecycle_user.clone().flatten()
            && !(has_new_uid && wanted.lifecycle_user.is_some())
        {
            return None;
        }
        let user =
            user.transpose().map_err(|text| self.refuse(&pair.subject, "lifecycle-user", text)).ok()?;
        Some(Setting::Lifecycle { rules, user })
    }

    /// Versions and locks protect data, so they stay even if other settings that are left out are removed.
    fn changed_storage(&mut self, pair: &Pair<'_>, names: &mut Vec<&'static str>) -> Option<Storage> {
        let (wanted, present, left_out, before) =
            (pair.wanted, &pair.present.entry, self.left_out, names.len());
        let mut storage = Storage { lock: self.changed_lock(pair), ..Storage::default() };
        storage.versioning = wanted.versioning.filter(|it| *it != present.versioning.unwrap_or_default());
        if storage.versioning.is_some() || storage.lock.is_some() {
            self.check_versions(pair, &storage);
        }
        storage.is_private = wanted.is_private.filter(|it| *it != present.is_private.unwrap_or_default());
        if storage.is_private.is_some() {
            self.require_team_version(&pair.subject, "private-entries");
        }
        names.extend(differing([
            ("private-entries", storage.is_private.is_some()),
            ("versions", storage.versioning.is_some()),
            ("lock", storage.lock.is_some()),
        ]));
        macro_rules! compare {
            ($($name:literal: $field:ident => $setter:ident,)+) => {$(
                if let Some(value) = left_out.changed(&wanted.$field, &present.$field) {
                    storage.changes = storage.changes.$setter(value);
                    names.push($name);
                }
            )+};
        }
        compare! {
            "max-bytes": max_bytes => bytes_max,
            "max-entries": max_entries => entries_max,
            "replication": replication => replication,
            "trash": trash => trash,
            "code": coding => coding,
        }
        (names.len() > before).then_some(storage)
    }

    /// The lock, if it is new or changes.
    fn changed_lock(&mut self, pair: &Pair<'_>) -> Option<ObjectLock> {
        let (wanted, present) = (pair.wanted, &pair.present.entry);
        let is_locked = present.lock == Some(true);
        if !wanted.lock? {
            if is_locked {
                self.refuse(&pair.subject, "lock", "an object lock can't be removed: write lock = true");
            }
            return None;
        }
        let default = self.left_out.choose(&wanted.retention, &present.retention);
        let longest = wanted.longest_retention.or(present.longest_retention).unwrap_or(LONGEST_RETENTION);
        if is_locked && (default, Some(longest)) == (present.retention.flatten(), present.longest_retention) {
            return None;
        }
        if default.is_some_and(|it| it.mode == RetentionMode::Compliance && it.period > longest) {
            self.refuse(
                &pair.subject,
                "retention",
                "this retention exceeds the bucket's maximum: raise longest-retention",
            );
        }
        if !is_locked {
            if !pair.present.is_empty {
                self.refuse(
                    &pair.subject,
                    "lock",
                    "only an empty bucket can get an object lock: choose a new bucket",
                );
            }
            self.found.notes.push(format!("the object lock of {} can never be removed", pair.name));
        }
        Some(ObjectLock::new().with_default(default).with_longest(longest))
    }

    fn check_versions(&mut self, pair: &Pair<'_>, storage: &Storage) {
        let text = if pair.present.has_foreign_versions {
            "a directory above or below the bucket keeps versions: leave out versions and lock"
        } else if storage.versioning.is_some() && pair.present.entry.lock == Some(true) {
            "a bucket with an object lock needs versioning: write versions = \"on\""
        } else if storage.versioning == Some(Versioning::Off) && pair.present.has_old_versions {
            "the bucket has old versions: write versions = \"suspended\""
        } else {
            return;
        };
        self.refuse(&pair.subject, if storage.versioning.is_some() { "versions" } else { "lock" }, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stricter_ownership_gives_nobody_more_than_either() {
        let rights = |of: Ownership, uid, groups: &[u32]| match () {
            // An owner can change the mode.
            () if of.owner == uid => 0o7,
            () if groups.contains(&of.group) => (of.mode >> 3) & 0o7,
            () => of.mode & 0o7,
        };
        let modes = [0o700, 0o750, 0o705, 0o770, 0o755, 0o777, 0o057];
        let all = modes.map(|mode| {
            [(1, 1), (1, 2), (2, 1), (2, 2)].map(|(owner, group)| Ownership { owner, group, mode })
        });
        let all = all.as_flattened();
        for (old, new) in all.iter().flat_map(|old| all.iter().map(move |new| (*old, *new))) {
            for (uid, groups) in
                (1..=3).flat_map(|uid| [&[][..], &[1], &[2], &[1, 2]].map(|groups| (uid, groups)))
            {
                let allowed = rights(old, uid, groups) & rights(new, uid, groups);
                assert_eq!(
                    rights(stricter(old, new), uid, groups) & !allowed,
                    0,
                    "{old:?} {new:?} {uid} {groups:?}"
                );
            }
        }
    }
}
