//! The part of a plan that is about users and keys.

use std::collections::BTreeMap;
use std::time::SystemTime;

use gfs_client::fs::{User, UserKind};
use gfs_gateway::keys;

use super::{Action, LeftOut, Planner, differing};
use crate::cmd::access::access_file::cluster::{PresentKey, can_have_keys, describe_user, is_internal};
use crate::cmd::access::access_file::description::{KeyEnd, KeyEntry, Rights, Subject, UserEntry};
use crate::cmd::access::access_file::steps::Step;
use crate::exit::message_of;

/// The policy of a key while its user changes too. Its old rights and the user's new ones might add up to more.
const DENY_ALL: &str = r#"{"Statement":{"Effect":"Deny","Action":"s3:*","Resource":"arn:aws:s3:::*"}}"#;

impl Planner<'_> {
    pub(super) fn plan_users(&mut self) {
        let (wanted, cluster) = (self.wanted, self.cluster);
        for user in cluster.users.values().filter(|user| !wanted.users.contains_key(&user.name)) {
            let is_needed = is_internal(&user.name, user.directory.as_deref())
                || cluster.caller.as_ref() == Some(&user.name);
            if is_needed || self.left_out != LeftOut::Remove {
                self.found.users.insert(user.name.clone(), user.clone());
            } else {
                self.report(Action::Remove, &Subject::User(user.name.clone()), Vec::new());
                self.found.removed_users.push(Step::RemoveUser(user.name.clone()));
            }
        }
        for (name, entry) in &wanted.users {
            self.plan_user(name, entry);
        }
        self.note_shared_uids();
        if self.found.principals.iter().any(|step| matches!(step, Step::AddUser(_))) {
            let note = "a new user has no token yet: `gfs user add NAME --replace` prints one";
            self.found.notes.push(note.to_owned());
        }
    }

    fn note_shared_uids(&mut self) {
        let mut names: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
        for user in self.found.users.values().filter(|user| user.kind == UserKind::User) {
            names.entry(user.uid).or_default().push(&user.name);
        }
        for (uid, names) in names.iter().filter(|(_, names)| names.len() > 1) {
            if names.iter().any(|name| self.found.touched_users.contains(*name)) {
                self.found
                    .notes
                    .push(format!("{} share the uid {uid}, so they own the same files", names.join(" and ")));
            }
        }
    }

    fn plan_user(&mut self, name: &str, entry: &UserEntry) {
        let (subject, old) = (Subject::User(name.to_owned()), self.cluster.users.get(name));
        let present = old.map(describe_user).unwrap_or_default();
        let kind = entry.kind.or(present.kind).unwrap_or_default();
        let uid = entry.uid.or(present.uid);
        let mut user =
            User::new(name, kind, uid.unwrap_or(0), entry.gid.or(present.gid).or(uid).unwrap_or(0));
        let left_out = self.left_out;
        user.groups = left_out.choose(&entry.groups, &present.groups).into_iter().collect();
        user.root = left_out.choose(&entry.root, &present.root);
        // To remove these would give the user more.
        user.directory = LeftOut::Keep.choose(&entry.directory, &present.directory);
        user.expires = LeftOut::Keep.choose(&entry.expires, &present.expires);
        user.is_disabled = LeftOut::Keep.choose(&entry.disabled, &present.disabled);
        self.found.users.insert(name.to_owned(), user.clone());
        if kind == UserKind::User && uid.is_none() {
            self.refuse(&subject, "", "a new user needs a uid, such as uid = 1001");
        }
        self.check_user(&subject, &user, old);

        let new = describe_user(&user);
        let settings = differing([
            ("uid", new.uid != present.uid),
            ("gid", new.gid != present.gid),
            ("groups", new.groups != present.groups),
            ("root", new.root != present.root),
            ("directory", new.directory != present.directory),
            ("expires", new.expires != present.expires),
            (if user.is_disabled { "disabled" } else { "enabled" }, new.disabled != present.disabled),
        ]);
        let Some(first) = settings.first() else { return };
        self.found.touched_users.insert(name.to_owned());
        if old.is_some() {
            self.require_team_version(&subject, first);
            self.report(Action::Change, &subject, settings);
            self.found.changes_for_gateways = true;
            self.found.principals.push(Step::ChangeUser(user));
        } else {
            if user.is_disabled {
                self.require_team_version(&subject, "disabled");
            }
            self.report(Action::Add, &subject, Vec::new());
            self.found.principals.push(Step::AddUser(user));
        }
    }

    fn check_user(&mut self, subject: &Subject, user: &User, old: Option<&User>) {
        let name = &user.name;
        self.require_users(subject, "");
        if is_internal(name, old.unwrap_or(user).directory.as_deref()) {
            self.refuse(
                subject,
                "",
                "`gfs single` or the Helm chart manages this user: remove the user from the access file",
            );
        }
        if let Some(old) = old.filter(|old| old.kind != user.kind) {
            let (was, kind) = (old.kind.name(), user.kind.name());
            let flag =
                if user.kind == UserKind::User { format!("uid {}", user.uid) } else { kind.to_owned() };
            let text = format!(
                "the file would change the kind of the user {name}, which is now {was}. That revokes the user's token, so first run `gfs user add {name} --replace --{flag}`"
            );
            self.refuse(subject, "kind", text);
        }
        if user.root && user.kind != UserKind::Host {
            self.refuse(subject, "root", "root = true is allowed only with kind = \"host\"");
        }
        if let Some(path) = &user.directory {
            if !matches!(user.kind, UserKind::User | UserKind::Host) {
                self.refuse(
                    subject,
                    "directory",
                    "only a user of the kind \"user\" or \"host\" can be confined to a directory",
                );
            }
            if self.cluster.obstacles.contains(path) {
                self.refuse(subject, "directory", format!("{path} is not a directory: name another one"));
            }
        }
        if self.cluster.caller.as_ref() == Some(name) {
            let text = "this would lock you out: let another administrator apply the file";
            if user.is_disabled {
                self.refuse(subject, "disabled", text);
            }
            if user.expires.is_some_and(|date| date <= SystemTime::now()) {
                self.refuse(subject, "expires", text);
            }
        }
    }

    pub(super) fn plan_keys(&mut self) {
        let (wanted, cluster) = (self.wanted, self.cluster);
        for (id, key) in cluster.keys.iter().filter(|(id, _)| !wanted.keys.contains_key(*id)) {
            if self.left_out == LeftOut::Remove && cluster.root_key.as_ref() != Some(id) {
                self.report(Action::Remove, &Subject::Key(id.clone()), Vec::new());
                self.found.closing.push(Step::RemoveKey(id.clone()));
                self.found.closes_for_gateways = true;
                continue;
            }
            self.found.keys.insert(id.clone());
            if let Some(Some(name)) = &key.entry.user
                && cluster.is_usable(key)
                && self.key_user(name).map(|user| user.uid).ok() != key.uid
            {
                let note = format!(
                    "the key {id} stops working, because its user {name} gets another uid or is confined"
                );
                self.found.notes.push(note);
            }
        }
        for (id, entry) in &wanted.keys {
            self.found.keys.insert(id.clone());
            self.plan_key(id, entry);
        }
    }

    /// The user as it will be, if keys and lifecycles can act for it.
    pub(super) fn key_user(&self, name: &str) -> Result<&User, String> {
        match self.found.users.get(name) {
            None => Err(format!(
                "there will be no user {name:?} after this file is applied: add a table for the user below [users]"
            )),
            Some(user) if can_have_keys(user) => Ok(user),
            Some(_) => Err(format!(
                "{name} can't have S3 keys: name an ordinary user (kind = \"user\") who is not confined to a directory"
            )),
        }
    }

    fn plan_key(&mut self, id: &str, entry: &KeyEntry) {
        let (subject, old) = (Subject::Key(id.to_owned()), self.cluster.keys.get(id));
        if self.cluster.root_key.as_deref() == Some(id) {
            return self.refuse(
                &subject,
                "",
                "this is the root key, which `gfs single` manages: leave it out of the access file",
            );
        }
        let present = old.cloned().unwrap_or_default();
        // To remove these would give the key more.
        let user = LeftOut::Keep.choose(&entry.user, &present.entry.user);
        let end = LeftOut::Keep.choose(&entry.expires, &present.entry.expires);
        let new = KeyEntry { user: Some(user.clone()), expires: Some(end), ..entry.clone() }.to_new_key();
        let uid = match user.as_ref().map(|name| self.key_user(name).map(|user| user.uid)).transpose() {
            Ok(uid) => uid,
            Err(text) => return self.refuse(&subject, "user", text),
        };
        if end == Some(KeyEnd::WithUser) && user.is_none() {
            return self.refuse(
                &subject,
                "expires",
                "a key that expires \"with-user\" needs a user: add user = \"NAME\"",
            );
        }
        if let Err(error) = keys::validate(&new) {
            return self.refuse(&subject, "", message_of(&error.into()));
        }
        let is_usable = self.cluster.is_usable(&present);
        if !is_usable && entry.user.is_none() {
            return self.refuse(
                &subject,
                "",
                "the key's user no longer exists: add user = \"NAME\", or leave the key out",
            );
        }
        let settings = differing([
            ("secret", entry.secret.is_some() && entry.secret != present.entry.secret),
            ("rights", entry.rights != present.entry.rights),
            ("user", user != present.entry.user.clone().flatten() || uid != present.uid),
            ("expires", end != present.entry.expires.flatten()),
        ]);
        if old.is_none() {
            self.report(Action::Add, &subject, Vec::new());
            if entry.secret.is_none() {
                let note =
                    format!("the new key {id} gets a random secret: `gfs access export --secrets` shows it");
                self.found.notes.push(note);
            }
        } else if settings.is_empty() {
            return;
        } else {
            self.report(Action::Change, &subject, settings);
            self.found.changes_for_gateways = true;
            self.suspend_if_user_changes(id, present, is_usable);
        }
        if let Some(grant) = new.grants.iter().find(|grant| grant.path.contains('*')) {
            let note =
                format!("the path {} of the key {id} is no pattern: a path covers all below it", grant.path);
            self.found.notes.push(note);
        }
        self.found.principals.push(Step::StoreKey { id: id.to_owned(), secret: entry.secret.clone(), new });
    }

    fn suspend_if_user_changes(&mut self, id: &str, key: PresentKey, is_usable: bool) {
        if !matches!(&key.entry.user, Some(Some(name)) if self.found.touched_users.contains(name)) {
            return;
        }
        let rights = Rights { policy: Some(DENY_ALL.to_owned()), ..Rights::default() };
        let mut new = KeyEntry { rights, ..key.entry }.to_new_key();
        if !is_usable {
            (new.user, new.ends_with_user) = (None, false);
        }
        self.found.closing.push(Step::StoreKey { id: id.to_owned(), secret: None, new });
        self.found.closes_for_gateways = true;
    }
}
