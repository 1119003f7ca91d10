//! Writes a description as an access file. The same description always gives the same text.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::DefaultRetention;
use gfs_gateway::bucket_configuration::{Block, CorsRule};
use gfs_gateway::lifecycle::{Expiry, Rule};
use serde_json::Value;

use super::BLOCK_SWITCHES;
use crate::cmd::access::access_file::description::{
    BucketEntry, Description, KeyEnd, KeyEntry, Owner, Stated, UserEntry,
};
use crate::values::date::{show_date, to_unix_ms};
use crate::values::retention::show_period;
use crate::values::units::show_duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Secrets {
    Include,
    LeaveOut,
}

/// `root` is the directory of the buckets. Paths below it are written relative to it.
pub(crate) fn render(description: &Description, root: &str, secrets: Secrets) -> String {
    let mut file =
        Writer { lines: vec!["# An access file of gfs: see `gfs access apply --help`.".to_owned()], root };
    file.set("private-buckets", description.private_buckets);
    file.set("share-links", description.share_links);
    for (name, user) in &description.users {
        file.user(name, user);
    }
    // Each key keeps a copy of its policy, without a name. So a policy is named after the first key that has it.
    let mut policies = BTreeMap::new();
    for (id, key) in &description.keys {
        if let Some(text) = key.rights.policy.as_deref().filter(|text| !policies.contains_key(text)) {
            policies.insert(text, id.as_str());
            file.begin(format!("[policies.{}]", name_of(id)));
            file.set("json", Some(block_of_text(text)));
        }
    }
    for (id, key) in &description.keys {
        file.begin(format!("[keys.{}]", name_of(id)));
        file.set(
            "secret",
            key.secret.as_ref().filter(|_| secrets == Secrets::Include).map(|it| quote(&it.0)),
        );
        file.set("policy", key.rights.policy.as_deref().and_then(|text| policies.get(text)).map(quote));
        file.key(key);
    }
    for (name, bucket) in &description.buckets {
        file.bucket(name, bucket);
    }
    file.lines.join("\n") + "\n"
}

/// TOML escapes as JSON does, and DEL too.
fn quote(text: impl Display) -> String {
    Value::from(text.to_string()).to_string().replace('\u{7f}', "\\u007f")
}

fn name_of(name: &str) -> String {
    let is_bare =
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare { name.to_owned() } else { quote(name) }
}

fn block_of_text(text: &str) -> String {
    let is_plain = !text.contains("'''")
        && !text.contains(|letter: char| letter.is_control() && !"\n\t".contains(letter));
    if is_plain { format!("'''\n{text}\n'''") } else { quote(text) }
}

fn list(items: impl Iterator<Item = impl Display>) -> String {
    format!("[{}]", items.map(|item| item.to_string()).collect::<Vec<_>>().join(", "))
}

fn list_unless_empty(texts: &[String]) -> Option<String> {
    (!texts.is_empty()).then(|| list(texts.iter().map(quote)))
}

fn table_of_tags(tags: &BTreeMap<String, String>) -> String {
    let pairs: Vec<_> =
        tags.iter().map(|(name, value)| format!("{} = {}", name_of(name), quote(value))).collect();
    format!("{{ {} }}", pairs.join(", "))
}

fn date(time: SystemTime) -> String {
    let (seconds, ms) = (show_date(time).replace(' ', "T"), to_unix_ms(time) % 1000);
    match seconds.strip_suffix("T00:00:00") {
        _ if ms > 0 => format!("{seconds}.{ms:03}Z"),
        Some(day) => day.to_owned(),
        None => format!("{seconds}Z"),
    }
}

fn size(bytes: u64) -> String {
    let units = [("TiB", 1_u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.into_iter().find(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit));
    unit.map_or_else(|| bytes.to_string(), |(name, unit)| quote(format!("{}{name}", bytes / unit)))
}

fn duration(time: Duration) -> String {
    quote(show_duration(time))
}

/// S3 tells 365 days from a year.
fn retention(default: DefaultRetention) -> String {
    let period =
        if default.is_in_years { show_period(default.period) } else { show_duration(default.period) };
    quote(format!("{}:{period}", default.mode))
}

fn switches_of(block: Block) -> String {
    let switches = [block.block_acls, block.ignore_acls, block.block_policy, block.restrict];
    if switches.iter().all(|is_on| *is_on == block.restrict) {
        return block.restrict.to_string();
    }
    list(BLOCK_SWITCHES.into_iter().zip(switches).filter(|(_, is_on)| *is_on).map(|(name, _)| quote(name)))
}

/// `nothing` is the word that turns the setting off.
fn or_word<T>(value: Stated<T>, nothing: &str, show: impl FnOnce(T) -> String) -> Option<String> {
    Some(value?.map_or_else(|| quote(nothing), show))
}

struct Writer<'a> {
    lines: Vec<String>,
    root: &'a str,
}

impl Writer<'_> {
    fn begin(&mut self, header: String) {
        self.lines.extend([String::new(), header]);
    }

    fn set(&mut self, name: &str, value: Option<impl Display>) {
        self.lines.extend(value.map(|value| format!("{name} = {value}")));
    }

    fn path(&self, path: &str) -> String {
        let below =
            path.strip_prefix(self.root.trim_end_matches('/')).and_then(|rest| rest.strip_prefix('/'));
        quote(below.filter(|below| !below.is_empty()).unwrap_or(path))
    }

    fn paths(&mut self, name: &str, paths: &BTreeSet<String>) {
        let shown = (!paths.is_empty()).then(|| list(paths.iter().map(|path| self.path(path))));
        self.set(name, shown);
    }

    fn user(&mut self, name: &str, user: &UserEntry) {
        self.begin(format!("[users.{}]", name_of(name)));
        self.set("kind", user.kind.map(|kind| quote(kind.name())));
        self.set("uid", user.uid);
        self.set("gid", user.gid);
        self.set("groups", user.groups.as_ref().map(|groups| list(groups.iter())));
        self.set("root", user.root);
        self.set("directory", or_word(user.directory.clone(), "/", |path| self.path(&path)));
        self.set("expires", or_word(user.expires, "never", date));
        self.set("disabled", user.disabled);
    }

    fn key(&mut self, key: &KeyEntry) {
        self.paths("read", &key.rights.read);
        self.paths("write", &key.rights.write);
        self.paths("manage", &key.rights.manage);
        self.set("user", or_word(key.user.clone(), "", quote));
        let end = |end: KeyEnd| match end {
            KeyEnd::At(time) => date(time),
            KeyEnd::WithUser => quote("with-user"),
        };
        self.set("expires", or_word(key.expires, "never", end));
    }

    fn bucket(&mut self, name: &str, bucket: &BucketEntry) {
        let name = name_of(name);
        self.begin(format!("[buckets.{name}]"));
        let owner = |owner: &Owner| match owner {
            Owner::Uid(uid) => uid.to_string(),
            Owner::User(name) => quote(name),
        };
        self.set("owner", bucket.owner.as_ref().map(owner));
        self.set("group", bucket.group);
        self.set("mode", bucket.mode.map(|mode| quote(format!("{mode:03o}"))));
        self.set("private-entries", bucket.is_private);
        self.set("policy", bucket.policy.as_deref().map(block_of_text));
        self.set("public-access-block", bucket.block.map(switches_of));
        self.set("tags", bucket.tags.as_ref().map(table_of_tags));
        self.set("encryption", bucket.is_encrypted.map(|is_on| quote(if is_on { "AES256" } else { "none" })));
        self.set("versions", bucket.versioning.map(quote));
        self.set("lock", bucket.lock);
        self.set("retention", or_word(bucket.retention, "none", retention));
        self.set("longest-retention", bucket.longest_retention.map(duration));
        self.set("max-bytes", or_word(bucket.max_bytes, "none", size));
        self.set("max-entries", or_word(bucket.max_entries, "none", |count| count.to_string()));
        self.set("replication", or_word(bucket.replication, "default", |count| count.to_string()));
        self.set("trash", or_word(bucket.trash, "default", duration));
        self.set(
            "code",
            or_word(bucket.coding, "default", |it| it.code.map_or_else(|| quote("none"), quote)),
        );
        if let Some(coding) = bucket.coding.flatten().filter(|coding| coding.code.is_some()) {
            self.set("after", Some(duration(coding.after)));
            self.set("racks", coding.racks);
        }
        self.set("lifecycle-user", or_word(bucket.lifecycle_user.clone(), "", quote));
        self.set("cors", bucket.cors.as_ref().is_some_and(Vec::is_empty).then_some("[]"));
        self.set("lifecycle", bucket.lifecycle.as_ref().is_some_and(Vec::is_empty).then_some("[]"));
        for rule in bucket.cors.iter().flatten() {
            self.begin(format!("[[buckets.{name}.cors]]"));
            self.cors_rule(rule);
        }
        for rule in bucket.lifecycle.iter().flatten() {
            self.begin(format!("[[buckets.{name}.lifecycle]]"));
            self.lifecycle_rule(rule);
        }
    }

    fn cors_rule(&mut self, rule: &CorsRule) {
        self.set("id", rule.id.as_ref().map(quote));
        self.set("origins", list_unless_empty(&rule.origins));
        self.set("methods", list_unless_empty(&rule.methods));
        self.set("headers", list_unless_empty(&rule.headers));
        self.set("exposed", list_unless_empty(&rule.exposed));
        self.set("max-age-seconds", rule.max_age_seconds);
    }

    fn lifecycle_rule(&mut self, rule: &Rule) {
        self.set("id", Some(quote(&rule.id)));
        self.set("disabled", rule.disabled.then_some(true));
        self.set("prefix", rule.filter.prefix.as_ref().map(quote));
        self.set("tags", (!rule.filter.tags.is_empty()).then(|| table_of_tags(&rule.filter.tags)));
        self.set("above-bytes", rule.filter.above_bytes.map(size));
        self.set("below-bytes", rule.filter.below_bytes.map(size));
        if let Some(Expiry::Days(days)) = rule.expiry {
            self.set("days", Some(days));
        } else if let Some(Expiry::Date(seconds)) = rule.expiry {
            self.set("date", Some(date(UNIX_EPOCH + Duration::from_secs(seconds))));
        } else if let Some(Expiry::Markers(removes)) = rule.expiry {
            self.set("remove-markers", Some(removes));
        }
        self.set("older-days", rule.noncurrent.and_then(|older| older.days));
        self.set("older-kept", rule.noncurrent.and_then(|older| older.kept));
        self.set("upload-days", rule.upload_days);
    }
}
