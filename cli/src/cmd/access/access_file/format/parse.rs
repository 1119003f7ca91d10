//! Reads the text of an access file, and finds the mistakes that need no look at a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gfs_client::fs::{Coding, UserKind, Versioning};
use gfs_gateway::bucket_configuration::{self, Block, CorsRule, Setting};
use gfs_gateway::lifecycle::{Expiry, Noncurrent, Rule};
use gfs_gateway::{is_bucket_name, keys};
use gfs_proto::path::FilePath;
use gfs_proto::size::REPLICATION_MAX;
use toml::de::DeTable;

use super::table::{Lines, Mistake, Reader, Table};
use super::{BLOCK_SWITCHES, read_at_most};
use crate::cmd::access::access_file::description::{
    BucketEntry, Description, KeyEnd, KeyEntry, Owner, Rights, Secret, Subject, UserEntry, tidy_policy,
};
use crate::cmd::access::policy_file::read_policy;
use crate::config::toml_file::decode_utf8_or_utf16;
use crate::exit::message_of;
use crate::files::remote_path::{join_path, normalize_path};
use crate::values::date::{TimeArgument, parse_date, to_unix_ms};
use crate::values::entry_setting::parse_code;
use crate::values::retention::{parse_default_retention, parse_period};
use crate::values::units::{is_digits, parse_bytes, parse_number, parse_switch, parse_unambiguous_duration};

/// Enough for the longest secret in UTF-16, with empty lines around it.
const SECRET_FILE_BYTES_MAX: usize = 4096;
/// The masters' limits for a user.
const USER_NAME_BYTES_MAX: usize = 64;
const GROUPS_MAX: usize = 256;
const KINDS: [UserKind; 6] =
    [UserKind::User, UserKind::Admin, UserKind::Host, UserKind::Gateway, UserKind::Monitor, UserKind::Backup];
const NO_FILES: &str = "a file or variable is not allowed here: write the value itself";

#[derive(Default)]
pub(super) struct Parsed {
    pub(super) description: Description,
    pub(super) lines: BTreeMap<Subject, Lines>,
}

/// What the names in a file are relative to.
#[derive(Clone, Copy)]
struct Places<'a> {
    /// The directory of the buckets.
    root: &'a str,
    /// The local directory of the access file.
    beside: Option<&'a Path>,
}

pub(super) fn parse(text: &str, root: &str, beside: Option<&Path>) -> Result<Parsed, Vec<Mistake>> {
    let reader = Reader::new(text);
    let parsed = match DeTable::parse(text) {
        Ok(table) => parse_all(Table::new(&reader, 1, table.get_ref()), Places { root, beside }),
        Err(error) => {
            // Only the message: the whole error quotes the line.
            let line = reader.line_at(error.span().map_or(0, |span| span.start));
            reader.refuse(line, &format!("this is not valid TOML: {}", error.message()));
            Parsed::default()
        }
    };
    let mistakes = reader.into_mistakes();
    if mistakes.is_empty() { Ok(parsed) } else { Err(mistakes) }
}

fn parse_all(mut file: Table<'_>, places: Places<'_>) -> Parsed {
    let Parsed { mut description, mut lines } = Parsed::default();
    description.private_buckets = file.one("private-buckets", parse_switch);
    description.share_links = file.one("share-links", parse_switch);
    for (name, mut table) in file.sections("users") {
        description.users.insert(name.to_owned(), parse_user(name, &mut table, places));
        lines.insert(Subject::User(name.to_owned()), table.finish("a user"));
    }
    let mut policies = BTreeMap::new();
    for (name, mut table) in file.sections("policies") {
        let text = take_policy(&mut table, ["json", "file"], places, bucket_configuration::check_key_policy);
        if text.as_deref() == Some("") || !(table.has("json") || table.has("file")) {
            table.refuse("", "a policy needs json = '''..''' or file = \"NAME.json\"");
        }
        policies.insert(name, text.unwrap_or_default());
        table.finish("a policy");
    }
    for (id, mut table) in file.sections("keys") {
        description.keys.insert(id.to_owned(), parse_key(id, &mut table, places, &policies));
        lines.insert(Subject::Key(id.to_owned()), table.finish("a key"));
    }
    for (name, mut table) in file.sections("buckets") {
        description.buckets.insert(name.to_owned(), parse_bucket(name, &mut table, places));
        lines.insert(Subject::Bucket(name.to_owned()), table.finish("a bucket"));
    }
    lines.insert(Subject::Cluster, file.finish("the file"));
    Parsed { description, lines }
}

fn any_text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

/// A parser that also takes the word `nothing`, which turns a setting off.
fn or_word<T>(
    nothing: &'static str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> impl Fn(&str) -> Result<Option<T>, String> {
    move |text| match text.trim().eq_ignore_ascii_case(nothing) {
        true => Ok(None),
        false => parse(text).map(Some).map_err(|error| format!("{error}, or \"{nothing}\"")),
    }
}

/// A time such as 90d would give another date at each run.
fn parse_fixed_date(text: &str) -> Result<SystemTime, String> {
    match parse_date(text.trim()) {
        Ok(TimeArgument::At(date)) => Ok(UNIX_EPOCH + Duration::from_millis(to_unix_ms(date))),
        Ok(TimeArgument::Ago(_) | TimeArgument::Of(_)) | Err(_) => {
            Err("write a date in UTC, such as 2030-12-31 or 2030-12-31T18:00:00Z".to_owned())
        }
    }
}

fn parse_positive<T: TryFrom<u64>>(text: &str, max: u64) -> Result<T, String> {
    let is_valid = parse_number::<u64>(text).is_ok_and(|number| (1..=max).contains(&number));
    if is_valid { parse_number(text) } else { Err(format!("write a number from 1 to {max}")) }
}

fn parse_user_name(text: &str) -> Result<Option<String>, String> {
    Ok(Some(text.to_owned()).filter(|name| !name.is_empty()))
}

impl Places<'_> {
    fn cluster_path(self, text: &str) -> Result<String, String> {
        if text.is_empty() || text.contains("://") || text.starts_with("arn:") {
            return Err("write a bucket, such as \"photos\", or a path".to_owned());
        }
        let path =
            normalize_path(&if text.starts_with('/') { text.to_owned() } else { join_path(self.root, text) });
        FilePath::parse(&path).map_err(|reason| format!("{text:?} is not a path: {reason}"))?;
        Ok(path)
    }

    fn policy_in_file(self, name: &str) -> Result<String, String> {
        let text =
            read_policy(&self.beside.ok_or(NO_FILES)?.join(name)).map_err(|error| message_of(&error))?;
        Some(tidy_policy(&text)).filter(|text| !text.is_empty()).ok_or_else(|| format!("{name} is empty"))
    }

    /// The errors leave out the name: it may be the secret itself, in the wrong setting.
    fn secret_in_file(self, name: &str) -> Result<String, String> {
        let file = File::open(self.beside.ok_or(NO_FILES)?.join(name));
        let bytes = file.and_then(|file| read_at_most(file, SECRET_FILE_BYTES_MAX));
        let bytes = bytes.map_err(|error| format!("can't read this file: {error}"))?;
        let bytes = bytes.ok_or_else(|| format!("this file has more than {SECRET_FILE_BYTES_MAX} bytes"))?;
        Ok(decode_utf8_or_utf16(&bytes)?.trim().to_owned())
    }

    fn secret_in_variable(self, name: &str) -> Result<String, String> {
        self.beside.ok_or(NO_FILES)?;
        let value =
            std::env::var(name).map_err(|_| "this environment variable is not set, or is not UTF-8")?;
        Ok(value.trim_start_matches('\u{feff}').trim().to_owned())
    }
}

/// A policy that stands in the first setting, or in the file that the second one names. It is checked unless it is empty.
fn take_policy(
    table: &mut Table<'_>,
    [inline, file]: [&'static str; 2],
    places: Places<'_>,
    check: impl Fn(&str) -> Result<(), String>,
) -> Option<String> {
    table.allow_one_of(&[inline, file]);
    let checked = |text: String| if text.is_empty() { Ok(text) } else { check(&text).map(|()| text) };
    let given = table.quoted(inline, |text| checked(tidy_policy(text)));
    given.or(table.quoted(file, |name| checked(places.policy_in_file(name)?)))
}

fn parse_user(name: &str, table: &mut Table<'_>, places: Places<'_>) -> UserEntry {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "._-@$".contains(letter);
    if !(1..=USER_NAME_BYTES_MAX).contains(&name.len())
        || name.starts_with('-')
        || !name.chars().all(is_allowed)
    {
        let text = format!(
            "a user name must have at most {USER_NAME_BYTES_MAX} letters, digits and . _ - @ $, and must not start with -"
        );
        table.refuse("", &text);
    }
    let kind = |text: &str| {
        let found = KINDS.into_iter().find(|kind| kind.name() == text);
        found.ok_or_else(|| format!("write one of {}", KINDS.map(UserKind::name).join(", ")))
    };
    let directory = |text: &str| match places.cluster_path(text)? {
        path if path == "/" => Ok(None),
        path if format!("{path}/").starts_with("/.gfs/") => {
            Err("/.gfs is reserved: name another directory".to_owned())
        }
        path => Ok(Some(path)),
    };
    let user = UserEntry {
        kind: table.one("kind", kind),
        uid: table.one("uid", parse_number),
        gid: table.one("gid", parse_number),
        groups: table.list("groups", parse_number::<u32>),
        root: table.one("root", parse_switch),
        directory: table.one("directory", directory),
        expires: table.one("expires", or_word("never", parse_fixed_date)),
        disabled: table.one("disabled", parse_switch),
    };
    if user.groups.as_ref().is_some_and(|groups| groups.len() > GROUPS_MAX) {
        table.refuse("groups", &format!("a user can be in at most {GROUPS_MAX} groups"));
    }
    user
}

fn parse_key(
    id: &str,
    table: &mut Table<'_>,
    places: Places<'_>,
    policies: &BTreeMap<&str, String>,
) -> KeyEntry {
    if !keys::is_valid_key_id(id) {
        table.refuse("", "the id of a key must have 3 to 128 letters, digits and - _ . @ +, and must not start with - . @ +");
    }
    let checked = |secret: String| match keys::validate_secret(&secret) {
        Ok(()) => Ok(Secret(secret)),
        Err(error) => Err(message_of(&error.into())),
    };
    table.allow_one_of(&["secret", "secret-file", "secret-env"]);
    let secret = table.quoted("secret", |text| checked(text.to_owned()));
    let secret = secret.or(table.quoted("secret-file", |name| checked(places.secret_in_file(name)?)));
    let secret = secret.or(table.quoted("secret-env", |name| checked(places.secret_in_variable(name)?)));
    let mut has_paths = false;
    let mut paths = |name| {
        let paths: Option<BTreeSet<String>> = table.list(name, |text| places.cluster_path(text));
        has_paths |= table.has(name) && paths.as_ref().is_none_or(|paths| !paths.is_empty());
        paths.unwrap_or_default()
    };
    let (read, mut write, manage) = (paths("read"), paths("write"), paths("manage"));
    write.retain(|path| !manage.contains(path));
    let policy = table.one("policy", |name| {
        let advice = "the file has no policy of this name: add a table for it below [policies]";
        policies.get(name).cloned().ok_or_else(|| advice.to_owned())
    });
    if table.has("policy") == has_paths {
        table.refuse("", "a key needs either the setting policy, or paths in at least one of the settings read, write and manage, but not both");
    }
    let end = |text: &str| match text {
        "with-user" => Ok(KeyEnd::WithUser),
        date => parse_fixed_date(date).map(KeyEnd::At).map_err(|error| format!("{error}, or \"with-user\"")),
    };
    KeyEntry {
        secret,
        rights: Rights { read, write, manage, policy },
        user: table.one("user", parse_user_name),
        expires: table.one("expires", or_word("never", end)),
    }
}

fn parse_bucket(name: &str, table: &mut Table<'_>, places: Places<'_>) -> BucketEntry {
    if !is_bucket_name(name) {
        table.refuse("", "a bucket name must have 3 to 63 lower-case letters, digits, `-` and `.`");
    }
    let owner = |text: &str| {
        if is_digits(text) { parse_number(text).map(Owner::Uid) } else { Ok(Owner::User(text.to_owned())) }
    };
    let mode = |text: &str| {
        let mode = u32::from_str_radix(text, 8).ok().filter(|mode| is_digits(text) && *mode <= 0o7777);
        mode.ok_or_else(|| "write an octal mode, such as \"750\"".to_owned())
    };
    let encryption = |text: &str| if text == "AES256" { Ok(()) } else { Err("write \"AES256\"".to_owned()) };
    let check_policy = |text: &str| bucket_configuration::check_bucket_policy(name, text).map(drop);
    let mut bucket = BucketEntry {
        owner: table.one("owner", owner),
        group: table.one("group", parse_number),
        mode: table.one("mode", mode),
        is_private: table.one("private-entries", parse_switch),
        policy: take_policy(table, ["policy", "policy-file"], places, check_policy),
        block: take_block(table),
        cors: take_rules(table, "cors", parse_cors_rule, Setting::Cors),
        lifecycle: take_rules(table, "lifecycle", parse_lifecycle_rule, |rules| Setting::Lifecycle {
            rules,
            user: None,
        }),
        lifecycle_user: table.one("lifecycle-user", parse_user_name),
        tags: table.texts_by_name("tags"),
        is_encrypted: table.one("encryption", or_word("none", encryption)).map(|it| it.is_some()),
        ..BucketEntry::default()
    };
    if let Some(Err(text)) = bucket.tags.clone().map(|tags| Setting::Tags(tags).check()) {
        table.refuse("tags", &text);
    }
    if (table.has("owner") || table.has("group")) && !table.has("mode") {
        table.refuse("", "a bucket with an owner or a group needs a mode too, such as mode = \"750\"");
    }
    take_versions(table, &mut bucket);
    take_storage(table, &mut bucket);
    bucket
}

fn take_block(table: &mut Table<'_>) -> Option<Block> {
    let switches = |text: &str| match parse_switch(text) {
        Ok(is_on) => Ok([is_on; 4]),
        Err(_) if BLOCK_SWITCHES.contains(&text) => Ok(BLOCK_SWITCHES.map(|name| name == text)),
        Err(_) => Err(format!("write true, false, or a list with some of {}", BLOCK_SWITCHES.join(", "))),
    };
    let listed: Vec<[bool; 4]> = table.list("public-access-block", switches)?;
    let [block_acls, ignore_acls, block_policy, restrict] =
        [0, 1, 2, 3].map(|at| listed.iter().any(|one| one[at]));
    Some(Block { block_acls, ignore_acls, block_policy, restrict })
}

/// Checks each rule alone, so that a mistake has its line, and then all together.
fn take_rules<T: Clone>(
    table: &mut Table<'_>,
    name: &'static str,
    parse: fn(&mut Table<'_>) -> T,
    setting: fn(Vec<T>) -> Setting,
) -> Option<Vec<T>> {
    let mut rules = Vec::new();
    for mut row in table.rows(name)? {
        let rule = parse(&mut row);
        match setting(vec![rule.clone()]).check() {
            Ok(()) => rules.push(rule),
            Err(text) => row.refuse("", &text),
        }
        row.finish("a rule");
    }
    if let Err(text) = setting(rules.clone()).check() {
        table.refuse(name, &text);
    }
    Some(rules)
}

fn parse_cors_rule(table: &mut Table<'_>) -> CorsRule {
    let mut texts =
        |name| -> Vec<String> { table.list(name, |text| any_text(text.trim())).unwrap_or_default() };
    let (origins, methods, headers, exposed) =
        (texts("origins"), texts("methods"), texts("headers"), texts("exposed"));
    if origins.is_empty() || methods.is_empty() {
        table.refuse("", "a CORS rule needs origins and methods");
    }
    let (id, max_age_seconds) = (table.one("id", any_text), table.one("max-age-seconds", parse_number));
    CorsRule { id, origins, methods, headers, exposed, max_age_seconds }
}

fn parse_lifecycle_rule(table: &mut Table<'_>) -> Rule {
    // S3 has signed numbers.
    let count = |text: &str| parse_positive::<u32>(text, i32::MAX.unsigned_abs().into());
    let bytes = |text: &str| {
        Some(parse_bytes(text)?)
            .filter(|bytes| i64::try_from(*bytes).is_ok())
            .ok_or_else(|| "this size is too large".to_owned())
    };
    let mut rule = Rule::default();
    rule.id = table.one("id", any_text).unwrap_or_default();
    if rule.id.is_empty() {
        table.refuse("", "a lifecycle rule needs an id");
    }
    rule.disabled = table.one("disabled", parse_switch).unwrap_or_default();
    rule.filter.prefix = table.one("prefix", any_text);
    rule.filter.tags = table.texts_by_name("tags").unwrap_or_default();
    rule.filter.above_bytes = table.one("above-bytes", bytes);
    rule.filter.below_bytes = table.one("below-bytes", bytes);
    table.allow_one_of(&["days", "date", "remove-markers"]);
    let midnight = |text: &str| {
        let ms = Some(to_unix_ms(parse_fixed_date(text)?)).filter(|ms| ms.is_multiple_of(86_400_000));
        ms.map(|ms| Expiry::Date(ms / 1000))
            .ok_or_else(|| "write a day without a time, such as 2030-12-31".to_owned())
    };
    let days = table.one("days", count).map(Expiry::Days);
    rule.expiry = days
        .or(table.one("date", midnight))
        .or(table.one("remove-markers", parse_switch).map(Expiry::Markers));
    let mut older = Noncurrent::default();
    older.days = table.one("older-days", count);
    older.kept = table.one("older-kept", count);
    rule.noncurrent = Some(older).filter(|older| *older != Noncurrent::default());
    rule.upload_days = table.one("upload-days", count);
    bucket_configuration::in_usual_form(rule)
}

fn take_versions(table: &mut Table<'_>, bucket: &mut BucketEntry) {
    bucket.versioning = table.one("versions", |text| match parse_switch(text) {
        Ok(true) => Ok(Versioning::On),
        Ok(false) => Ok(Versioning::Off),
        Err(_) if text == "suspended" => Ok(Versioning::Suspended),
        Err(_) => Err("write \"on\", \"suspended\" or \"off\"".to_owned()),
    });
    bucket.lock = table.one("lock", parse_switch);
    bucket.retention = table.one("retention", or_word("none", parse_default_retention));
    bucket.longest_retention = table.one("longest-retention", parse_period);
    if bucket.lock == Some(true) && bucket.versioning.is_some_and(|it| it != Versioning::On) {
        table.refuse("versions", "an object lock needs versioning: write versions = \"on\"");
    }
    for name in ["retention", "longest-retention"] {
        if table.has(name) && bucket.lock != Some(true) {
            table.refuse(
                name,
                "this setting needs an object lock, which can never be removed: add lock = true",
            );
        }
    }
}

fn take_storage(table: &mut Table<'_>, bucket: &mut BucketEntry) {
    let bytes = |text: &str| {
        Some(parse_bytes(text)?).filter(|bytes| *bytes > 0).ok_or_else(|| "write a size above 0".to_owned())
    };
    bucket.max_bytes = table.one("max-bytes", or_word("none", bytes));
    bucket.max_entries = table.one("max-entries", or_word("none", |text| parse_positive(text, u64::MAX)));
    bucket.replication =
        table.one("replication", or_word("default", |text| parse_positive(text, REPLICATION_MAX.into())));
    bucket.trash = table.one("trash", or_word("default", parse_unambiguous_duration));
    let code = table.one("code", or_word("default", or_word("none", parse_code)));
    let (after, racks) =
        (table.one("after", parse_unambiguous_duration), table.one("racks", parse_number::<u32>));
    let with_code = |new: Coding| new.after(after.unwrap_or(new.after)).racks(racks);
    bucket.coding = code.map(|own| own.map(|code| code.map(Coding::new).map_or(Coding::none(), with_code)));
    for name in ["after", "racks"] {
        if table.has(name) && code.flatten().flatten().is_none() {
            table.refuse(name, "this setting needs an erasure code: add one, such as code = \"4+2\"");
        }
    }
}
