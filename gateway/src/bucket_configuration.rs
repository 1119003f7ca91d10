//! The settings of a bucket as plain values, for programs that set them without S3. They pass the same checks as
//! requests do.

use std::collections::{BTreeMap, BTreeSet};

use gfs_client::fs::{Attributes, Gfs};
use s3s::S3Error;
use serde_json::{Value, json};

use crate::access_keys::{self, KeyUser};
use crate::lifecycle::{FilterForm, Lifecycle, Rule, s3_form};
use crate::operations::tagging::{BUCKET_TAGS_MAX, validate_tags};
use crate::policy::condition::ConditionKey;
use crate::policy::document::{self, KEY_PRINCIPAL_PREFIX, RESOURCE_PREFIX, Subject};
use crate::policy::statement::Statement;
use crate::policy::stored::{BucketPolicy, PolicyRecord};
use crate::policy::written::{document_of, is_deny, statements_of};
use crate::public_access::{self, PolicyError, Target};
use crate::settings::cors_rules::CorsRules;
use crate::settings::encryption::DefaultEncryption;
use crate::settings::{self, Settings, SettingsError};
use crate::storage::confinement::Audience;
use crate::storage::file_permissions::{Right, others_may};

pub use crate::policy::stored::PublicAccessBlock as Block;
pub use crate::settings::cors_rules::CorsRule;

/// All settings of a bucket but its notifications. An empty value stands for a setting that the bucket lacks.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Configuration {
    /// The JSON of the policy, without what is off because the owner, the mode or a principal has changed.
    pub policy: String,
    /// Whether the stored policy has an `Allow`, even one that is off.
    pub has_stored_allow: bool,
    /// The whole policy, if it is for the public but a `chmod` has hidden the bucket.
    pub hidden_policy: Option<String>,
    /// The uids of the users in the policy.
    pub policy_users: BTreeMap<String, u32>,
    pub block: Block,
    pub cors: Vec<CorsRule>,
    pub lifecycle: Vec<Rule>,
    /// The user with whose rights the lifecycle runs.
    pub lifecycle_user: Option<KeyUser>,
    pub tags: BTreeMap<String, String>,
    pub is_encrypted: bool,
}

/// The ordinary users of a cluster with their uids, and the ids of its keys.
#[derive(Clone, Debug, Default)]
pub struct Principals {
    pub users: BTreeMap<String, u32>,
    pub keys: BTreeSet<String>,
}

impl Principals {
    fn has_user(&self, name: &str, uid: u32) -> bool {
        self.users.get(name) == Some(&uid)
    }
}

/// A new value for one setting. An empty value removes the setting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Setting {
    Policy(String),
    Block(Block),
    Cors(Vec<CorsRule>),
    Lifecycle { rules: Vec<Rule>, user: Option<KeyUser> },
    Tags(BTreeMap<String, String>),
    Encryption(bool),
}

/// What a bucket's policy needs in order to work.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct PolicyNeeds {
    /// The principals of each `Allow`. Each must be the name of an ordinary user, or the id of a key.
    pub allowed: Vec<String>,
    /// Those among them that must be keys.
    pub allowed_keys: Vec<String>,
    /// The principals of each `Deny`. They may be gone: a later one of the same name is denied too.
    pub denied: Vec<String>,
    /// An `Allow` lends the rights of the bucket's owner, who must be root or an ordinary user.
    pub has_allow: bool,
    pub has_allow_for_everybody: bool,
    /// Public as a public access block defines it.
    pub is_public: bool,
    pub tests_encryption: bool,
}

fn message_of(error: &S3Error) -> String {
    error.message().unwrap_or("it is not valid").to_owned()
}

pub fn check_key_policy(text: &str) -> Result<(), String> {
    document::parse_new(text, Subject::Key).map(drop).map_err(|refusal| refusal.to_string())
}

pub fn check_bucket_policy(bucket: &str, text: &str) -> Result<PolicyNeeds, String> {
    let rules = document::parse_new(text, Subject::Bucket(bucket)).map_err(|refusal| refusal.to_string())?;
    let named = |is_deny: bool| -> Vec<String> {
        let statements = rules.statements.iter().filter(|statement| statement.is_deny() == is_deny);
        statements.flat_map(Statement::named_principals).cloned().collect()
    };
    let needs = PolicyNeeds {
        allowed: named(false),
        allowed_keys: named(false).into_iter().filter(|name| rules.names_as_key(name)).collect(),
        denied: named(true),
        has_allow: rules.has_allow(),
        has_allow_for_everybody: rules.statements.iter().any(Statement::is_allow_for_everybody),
        is_public: rules.is_public(),
        tests_encryption: rules.tests(ConditionKey::Encryption),
    };
    let record = PolicyRecord { text: text.to_owned(), bucket: bucket.to_owned(), ..PolicyRecord::default() };
    check_size(&Settings { policy: Some(BucketPolicy { record, rules }), ..Settings::default() })?;
    Ok(needs)
}

fn check_size(settings: &Settings) -> Result<(), String> {
    settings.check_sizes().map_err(|error| error.to_string())
}

impl Setting {
    pub fn has_deny(&self) -> bool {
        matches!(self, Self::Policy(text) if statements_of(text).iter().any(is_deny))
    }

    /// Refuses what S3 would refuse. [`check_bucket_policy`] does that for a policy.
    pub fn check(&self) -> Result<(), String> {
        let mut settings = Settings::default();
        self.put_into(&mut settings, None).map_err(|error| message_of(&error))?;
        check_size(&settings)
    }

    /// `policy` is the checked form of the text of [`Setting::Policy`].
    fn put_into(&self, settings: &mut Settings, policy: Option<&BucketPolicy>) -> Result<(), S3Error> {
        match self {
            Self::Policy(_) => settings.policy = policy.cloned(),
            Self::Block(block) => settings.public_access_block = stored_block(*block),
            Self::Cors(rules) if rules.is_empty() => settings.cors = None,
            Self::Cors(rules) => {
                settings.cors = Some(CorsRules::from_s3(CorsRules(rules.clone()).into_s3())?)
            }
            Self::Lifecycle { rules, .. } if rules.is_empty() => settings.lifecycle = None,
            Self::Lifecycle { rules, user } => {
                let sent = rules.iter().map(|rule| in_usual_form(rule.clone()).to_s3_form()).collect();
                settings.lifecycle = Some(Lifecycle { user: user.clone(), ..s3_form::parse(sent, None)? });
            }
            Self::Tags(tags) => {
                let tags = validate_tags(tags.clone().into_iter().collect(), BUCKET_TAGS_MAX)?;
                settings.tags = Some(tags).filter(|tags| !tags.is_empty());
            }
            Self::Encryption(is_on) => settings.encryption = is_on.then(DefaultEncryption::default),
        }
        Ok(())
    }
}

fn stored_block(block: Block) -> Option<Block> {
    (block != Block::default()).then_some(block)
}

/// Forgets how a filter was written in XML, so that rules with the same meaning are equal.
pub fn in_usual_form(mut rule: Rule) -> Rule {
    let filter = &mut rule.filter;
    filter.prefix = filter.prefix.take().filter(|prefix| !prefix.is_empty());
    let sizes = filter.above_bytes.iter().chain(&filter.below_bytes).count();
    let conditions = sizes + filter.tags.len() + usize::from(filter.prefix.is_some());
    filter.form = if conditions > 1 { FilterForm::And } else { FilterForm::Single };
    rule
}

fn is_hidden(directory: &Attributes, policy: &BucketPolicy) -> bool {
    policy.rules.statements.iter().any(Statement::is_allow_for_everybody)
        && !Audience::everybody(Some(&policy.record)).passes_bucket(directory, Right::Search)
}

/// The `Allow` for those of its principals that it still applies to; `None` if there is none.
fn for_present_principals(
    mut written: Value,
    parsed: &Statement,
    policy: &BucketPolicy,
    present: &Principals,
) -> Option<Value> {
    let spelled = |name: &String| match policy.record.users.get(name) {
        // Guard later_user: a copy of the policy must not give a later user the rights of a removed one.
        Some(uid) => present.has_user(name, *uid).then(|| name.clone()),
        None if !present.keys.contains(name) => None,
        None if present.users.contains_key(name) && !policy.rules.names_as_key(name) => {
            Some(format!("{KEY_PRINCIPAL_PREFIX}{name}"))
        }
        None => Some(name.clone()),
    };
    let names: Vec<String> = parsed.named_principals().iter().filter_map(spelled).collect();
    if names == parsed.named_principals() {
        return Some(written);
    }
    let as_written = |name: String| {
        if policy.rules.names_as_key(&name) { format!("{KEY_PRINCIPAL_PREFIX}{name}") } else { name }
    };
    let names: Vec<String> = names.into_iter().map(as_written).collect();
    let fields = written.as_object_mut().filter(|_| !names.is_empty())?;
    fields.retain(|name, _| !name.eq_ignore_ascii_case("Principal"));
    fields.insert("Principal".to_owned(), json!({"AWS": names}));
    Some(written)
}

fn policy_in_force(
    name: &str,
    directory: &Attributes,
    policy: &BucketPolicy,
    present: &Principals,
) -> String {
    let (text, record) = (policy.text_for(name), &policy.record);
    let has_lender = record.owner == directory.owner.unwrap_or(0)
        && record.lender.as_ref().is_none_or(|lender| present.has_user(lender, record.owner));
    let is_hidden = is_hidden(directory, policy);
    let in_force = |(written, parsed): (&Value, &Statement)| {
        if parsed.is_deny() {
            Some(written.clone())
        } else if has_lender && !(is_hidden && parsed.is_for_everybody()) {
            for_present_principals(written.clone(), parsed, policy, present)
        } else {
            None
        }
    };
    let all = statements_of(&text);
    let kept: Vec<Value> = all.iter().zip(&policy.rules.statements).filter_map(in_force).collect();
    if kept == all {
        text
    } else if kept.is_empty() {
        String::new()
    } else {
        document_of(&kept)
    }
}

/// Whether a policy can publish a bucket with this mode: its group, or the others, must be able to enter it.
pub fn can_be_public(mode: u32) -> bool {
    (mode | (mode >> 3)) & Right::Search as u32 != 0
}

async fn prepare_policy(
    fs: &Gfs,
    path: &str,
    directory: &Attributes,
    text: &str,
) -> Result<BucketPolicy, PolicyError> {
    let rules = document::parse_new(text, Subject::Bucket(path.rsplit('/').next().unwrap_or_default()))?;
    let mut open = directory.clone();
    open.mode |= Right::Search as u32;
    // The principals of a `Deny` need not exist.
    let mut allows = rules.clone();
    allows.statements.retain(|statement| !statement.is_deny());
    let mut record =
        public_access::prepare(fs, Target { path, directory: &open }, text, &allows).await?.record;
    let is_for_everybody = rules.statements.iter().any(Statement::is_allow_for_everybody);
    record.set_publishes_closed_bucket(is_for_everybody && !others_may(directory, Right::Search));
    if rules.has_deny() {
        access_keys::hide_from_older_gateways(fs).await?;
    }
    Ok(record.try_into()?)
}

/// Leaves out what is off because its user or key is gone.
pub async fn read(
    fs: &Gfs,
    name: &str,
    directory: &Attributes,
    present: &Principals,
) -> Result<Configuration, SettingsError> {
    let settings = settings::read(fs, directory.id).await?;
    let has_user =
        |it: &Lifecycle| it.user.as_ref().is_none_or(|user| present.has_user(&user.name, user.uid));
    let lifecycle = settings.lifecycle.filter(has_user).unwrap_or_default();
    let mut policy_users = settings.policy.as_ref().map(|it| it.record.users.clone()).unwrap_or_default();
    policy_users.retain(|name, uid| present.has_user(name, *uid));
    let policy = settings.policy.as_ref().map(|policy| policy_in_force(name, directory, policy, present));
    Ok(Configuration {
        policy: policy.unwrap_or_default(),
        has_stored_allow: settings.policy.as_ref().is_some_and(|policy| policy.rules.has_allow()),
        hidden_policy: settings
            .policy
            .as_ref()
            .filter(|it| is_hidden(directory, it))
            .map(|it| it.text_for(name)),
        policy_users,
        block: settings.public_access_block.unwrap_or_default(),
        cors: settings.cors.map(|rules| rules.0).unwrap_or_default(),
        lifecycle: lifecycle.rules.into_iter().map(in_usual_form).collect(),
        lifecycle_user: lifecycle.user,
        tags: settings.tags.unwrap_or_default(),
        is_encrypted: settings.encryption.is_some(),
    })
}

/// Changes these settings of the bucket at this path, all in one step.
///
/// A public access block does not keep a public policy from being stored: S3 clients reach the same state by storing the
/// policy first. Nor does an earlier `chmod`: the caller must look at [`Configuration::hidden_policy`].
pub async fn store(fs: &Gfs, path: &str, changes: &[Setting]) -> Result<(), PolicyError> {
    let directory = fs.attributes(path).await?;
    let mut policy = None;
    for change in changes {
        if let Setting::Policy(text) = change
            && !text.is_empty()
        {
            policy = Some(Box::pin(prepare_policy(fs, path, &directory, text)).await?);
        }
    }
    let edit = |settings: &mut Settings| {
        let put = changes.iter().try_for_each(|change| change.put_into(settings, policy.as_ref()));
        put.map_err(|error| PolicyError::Malformed(message_of(&error)))
    };
    settings::change(fs, directory.id, edit).await.map(drop)
}

/// The statements that allow only what both policies allow.
fn stricter_statements(old: &str, new: &str) -> Vec<Value> {
    let (mut both, new) = (statements_of(old), statements_of(new));
    both.retain(|statement| is_deny(statement) || new.contains(statement));
    let added: Vec<Value> = new.into_iter().filter(|one| is_deny(one) && !both.contains(one)).collect();
    both.extend(added);
    both
}

fn stricter_policy(
    name: &str,
    old: Option<BucketPolicy>,
    new: &str,
) -> Result<Option<BucketPolicy>, PolicyError> {
    let old_text = old.as_ref().map(|old| old.text_for(name)).unwrap_or_default();
    let statements = stricter_statements(&old_text, new);
    if statements == statements_of(&old_text) {
        return Ok(old);
    }
    if statements.is_empty() {
        return Ok(None);
    }
    let record = old.map(|old| old.record).unwrap_or_default();
    let with = |statements: &[Value]| {
        let text = document_of(statements);
        BucketPolicy::try_from(PolicyRecord { text, bucket: name.to_owned(), ..record.clone() })
    };
    let fits = |policy: &BucketPolicy| {
        Settings { policy: Some(policy.clone()), ..Settings::default() }.check_sizes().is_ok()
    };
    if let Some(policy) = with(&statements).ok().filter(fits) {
        return Ok(Some(policy));
    }
    // The statements of both policies may be too large for one. Then deny everything until the new policy is stored.
    let all = [format!("{RESOURCE_PREFIX}{name}"), format!("{RESOURCE_PREFIX}{name}/*")];
    Ok(Some(with(&[json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": all})])?))
}

/// Makes those parts of `changes` that take rights away, and no others. [`store`] must follow. The users and keys of a
/// policy need not exist yet, nor need `directory` have the bucket's name.
pub async fn narrow(
    fs: &Gfs,
    name: &str,
    directory: &Attributes,
    changes: &[Setting],
) -> Result<(), PolicyError> {
    if changes.iter().any(Setting::has_deny) {
        access_keys::hide_from_older_gateways(fs).await?;
    }
    let edit = |settings: &mut Settings| {
        for change in changes {
            if let Setting::Policy(text) = change {
                settings.policy = stricter_policy(name, settings.policy.take(), text)?;
            } else if let Setting::Block(new) = change {
                let old = settings.public_access_block.unwrap_or_default();
                settings.public_access_block = stored_block(Block {
                    block_acls: old.block_acls || new.block_acls,
                    ignore_acls: old.ignore_acls || new.ignore_acls,
                    block_policy: old.block_policy || new.block_policy,
                    restrict: old.restrict || new.restrict,
                });
            }
        }
        Ok::<_, PolicyError>(())
    };
    settings::change(fs, directory.id, edit).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(effect: &str, prefix: &str) -> Value {
        let resource = format!("{RESOURCE_PREFIX}bucket/{prefix}*");
        json!({"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": resource})
    }

    #[test]
    fn stricter_policy_has_each_deny_and_the_common_allows() {
        let [a, b, c] = ["a", "b", "c"].map(|prefix| statement("Allow", prefix));
        let [x, y] = ["x", "y"].map(|prefix| statement("Deny", prefix));
        let (old, new) = (document_of(&[a, b.clone(), x.clone()]), document_of(&[b.clone(), c, y.clone()]));
        assert_eq!(stricter_statements(&old, &new), [b, x.clone(), y.clone()]);
        assert_eq!(stricter_statements(&old, ""), [x]);
        assert_eq!(stricter_statements("", &new), [y]);
    }

    #[test]
    fn policies_that_are_too_large_together_deny_everything() {
        let large = |letter: &str| {
            document_of(&Vec::from_iter(
                (0..100).map(|number| statement("Deny", &format!("{letter}{number}"))),
            ))
        };
        let mut both = None;
        for letter in ["a", "b", "c"] {
            both = stricter_policy("bucket", both, &large(letter)).unwrap();
        }
        assert!(both.unwrap().record.text.contains("\"s3:*\""));
    }
}
