//! What the keys and bucket settings of S3 gateways mean for a share link (docs/develop/formats.md has their records).

use gfs_proto::access::expiry::KEY_DIRECTORIES;
use gfs_proto::id::EntryId;
use gfs_proto::path::FilePath;
use gfs_state::lookup::read;
use gfs_state::metadata::extended_attributes::read_visible;
use gfs_state::schema::share_links::ShareLink;
use gfs_state::{Address, Rejected, View};
use serde_json::Value;

const SETTINGS_DIRECTORY: &str = "/.gfs/buckets";
const BLOCK: &str = "trusted.gfs.bucket.public-access-block";
const POLICY: &str = "trusted.gfs.bucket.policy";

/// Why the link must not work at present. A setting that can't be read forbids it.
pub(super) fn reason_to_pause(view: &dyn View, link: &ShareLink) -> Result<Option<String>, Rejected> {
    let has_key = |directory: &str| {
        FilePath::parse(&format!("{directory}/{}", link.key))
            .is_ok_and(|path| read::stat(view, &path).is_ok())
    };
    if !link.key.is_empty() && !KEY_DIRECTORIES.into_iter().any(has_key) {
        return Ok(Some(format!("the key {} was removed", link.key)));
    }
    // Any directory can be a bucket of some gateway.
    for (directory, name) in link.directories.iter().skip(1).zip(link.path.names()) {
        if setting(view, *directory, BLOCK)?.is_some_and(|block| blocks_links(&block)) {
            return Ok(Some(format!("the bucket {name} has a public access block")));
        }
        if !link.key.is_empty() && setting(view, *directory, POLICY)?.is_some_and(|policy| has_deny(&policy))
        {
            return Ok(Some(format!(
                "the policy of the bucket {name} has a Deny, which may apply to the key"
            )));
        }
    }
    Ok(None)
}

/// `Value::Null` if the setting can't be read.
fn setting(view: &dyn View, bucket: EntryId, name: &str) -> Result<Option<Value>, Rejected> {
    let path = FilePath::parse(&format!("{SETTINGS_DIRECTORY}/{}", bucket.raw()))
        .map_err(|_| Rejected::Damaged {})?;
    let stored = match read_visible(view, &Address::from(&path), name) {
        Err(Rejected::NotFound { .. } | Rejected::NotADirectory { .. }) => return Ok(None),
        found => found?.pop().map(|(_, value)| value).filter(|value| !value.is_empty()),
    };
    Ok(stored.as_deref().map(parse_setting))
}

fn parse_setting(stored: &[u8]) -> Value {
    let value_of = |record: Value| record.get("value").filter(|_| record["version"] == 1).cloned();
    serde_json::from_slice(stored).ok().and_then(value_of).unwrap_or_default()
}

fn blocks_links(block: &Value) -> bool {
    block["block_policy"] != false || block["restrict"] != false
}

fn has_deny(record: &Value) -> bool {
    let text = record["text"].as_str().unwrap_or_default().trim_start_matches('\u{feff}');
    let document: Value = serde_json::from_str(text).unwrap_or_default();
    let statements = &document["Statement"];
    let statements = statements.as_array().map_or(std::slice::from_ref(statements), Vec::as_slice);
    statements.iter().any(|statement| statement["Effect"] != "Allow")
}

/// Fuzz target: a setting that can't be read pauses a link, and so does a policy with a `Deny` in any of its statements.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz_bucket_rules(data: &[u8]) {
    let setting = parse_setting(data);
    let (blocks, denies) = (blocks_links(&setting), has_deny(&setting));
    assert!(setting.is_object() || (blocks && denies), "a setting that can't be read lets a link work");
    let Ok(statement) = serde_json::from_slice::<Value>(data) else { return };
    let deny = serde_json::json!({"Effect": "Deny"});
    for statements in [[&statement, &deny], [&deny, &statement]] {
        let text = serde_json::json!({"Statement": statements}).to_string();
        assert!(has_deny(&serde_json::json!({"text": text})), "{text}");
    }
}
