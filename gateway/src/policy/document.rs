//! Reads the JSON of a policy. It refuses, by name, whatever the gateway would not carry out.

use std::collections::{BTreeMap, BTreeSet};

use super::actions::{Action, Actions, NAMES};
use super::condition::{Condition, ConditionKey, Effect, Test};
use super::json::Json;
use super::pattern::{Pattern, Wildcards};
use super::statement::{Policy, Principals, Statement};

/// Maximum size of a policy, as in S3.
pub(crate) const POLICY_BYTES_MAX: usize = 20 << 10;
/// Maximum number of `?`, variables and texts beside them that follow a `*` in a policy. Each is tried at every
/// position of a key.
const SLOW_TOKENS_MAX: usize = 256;
pub(crate) const RESOURCE_PREFIX: &str = "arn:aws:s3:::";

/// Whose policy a document is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Subject<'a> {
    Bucket(&'a str),
    Key,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Malformed(String),
    /// S3 would accept the policy.
    #[error("{0}")]
    Unsupported(String),
}

use Refusal::{Malformed, Unsupported};

type Result<T> = std::result::Result<T, Refusal>;

/// A text without the mark with which Windows begins files.
pub(crate) fn without_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// The case of names does not matter, as in MinIO.
pub(crate) fn parse(text: &str, subject: Subject<'_>) -> Result<Policy> {
    if text.len() > POLICY_BYTES_MAX {
        return Err(Malformed(format!("the policy has more than {POLICY_BYTES_MAX} bytes: shorten it")));
    }
    let json: Json = serde_json::from_str(without_bom(text))
        .map_err(|error| Malformed(format!("the policy is not valid JSON: {error}")))?;
    let mut listed: &[Json] = &[];
    for (name, value) in fields(&json, "the policy")? {
        match (name.to_ascii_lowercase().as_str(), value) {
            ("version", Json::Text(date)) if ["2012-10-17", "2008-10-17"].contains(&date.as_str()) => {}
            ("version", _) => return Err(Malformed("Version must be \"2012-10-17\"".to_owned())),
            ("id", _) => {}
            ("statement", _) => listed = items(value),
            _ => return Err(Malformed(format!("a policy allows Version, Id and Statement, not {name:?}"))),
        }
    }
    if listed.is_empty() {
        return Err(Malformed("the policy has no Statement".to_owned()));
    }
    let numbered = listed.iter().zip(1..).map(|(json, number)| {
        parse_statement(json, number, subject).map_err(|refusal| match refusal {
            Malformed(text) => Malformed(format!("statement {number}: {text}")),
            Unsupported(text) => Unsupported(format!("statement {number}: {text}")),
        })
    });
    let statements: Vec<Statement> = numbered.collect::<Result<_>>()?;
    if statements.iter().flat_map(patterns_of).map(Pattern::slow_tokens).sum::<usize>() > SLOW_TOKENS_MAX {
        return Err(Malformed(format!(
            "the policy is too complex: its patterns have more than {SLOW_TOKENS_MAX} elements after a `*`. Each `?`, each variable and each text next to one counts as an element: use fewer"
        )));
    }
    Ok(Policy { statements, users: BTreeMap::new() })
}

/// Like [`parse`], for a policy that is about to be stored. It refuses more, because stored policies must stay readable.
pub(crate) fn parse_new(text: &str, subject: Subject<'_>) -> Result<Policy> {
    let policy = parse(text, subject)?;
    let denials = policy.statements.iter().filter(|statement| statement.effect == Effect::Deny);
    let denied = denials.fold(Actions::NONE, |all, statement| all.and(statement.actions));
    let is_named = text.to_ascii_lowercase().contains("s3:forcedeletebucket");
    if is_named
        && denied.overlaps(Action::ForceDeleteBucket.into())
        && !denied.overlaps(Action::DeleteObject.into())
    {
        return Err(Unsupported(format!(
            "a Deny of s3:ForceDeleteBucket protects nothing, because clients then delete the objects one by one: also \
             deny s3:DeleteObject for {RESOURCE_PREFIX}BUCKET/*"
        )));
    }
    Ok(policy)
}

fn patterns_of(statement: &Statement) -> impl Iterator<Item = &Pattern> {
    let tested = statement.conditions.iter().flat_map(|condition| match &condition.test {
        Test::Text(patterns) => &patterns[..],
        Test::Address(_) | Test::IsMissing(_) => &[],
    });
    tested.chain(&statement.resources)
}

fn fields<'a>(json: &'a Json, what: &str) -> Result<&'a [(String, Json)]> {
    let Json::Object(fields) = json else { return Err(Malformed(format!("{what} must be a JSON object"))) };
    let mut seen = BTreeSet::new();
    match fields.iter().find(|(name, _)| !seen.insert(name.to_ascii_lowercase())) {
        Some((name, _)) => Err(Malformed(format!("{what} has {name:?} twice: merge them"))),
        None => Ok(fields),
    }
}

/// A single value counts as a list of one.
fn items(json: &Json) -> &[Json] {
    if let Json::List(items) = json { items } else { std::slice::from_ref(json) }
}

fn texts<'a>(json: &'a Json, what: &str) -> Result<Vec<&'a str>> {
    let texts =
        items(json).iter().map(|item| if let Json::Text(text) = item { Some(text.as_str()) } else { None });
    let texts = texts.collect::<Option<Vec<_>>>().filter(|texts| !texts.is_empty());
    texts.ok_or_else(|| Malformed(format!("{what} must be a string, or a list of at least one string")))
}

fn parse_pattern(text: &str, wildcards: Wildcards) -> Result<Pattern> {
    Pattern::parse(text, wildcards).map_err(|name| {
        Unsupported(format!("the variable {name:?} is not supported: use only ${{aws:username}}"))
    })
}

fn parse_statement(json: &Json, number: usize, subject: Subject<'_>) -> Result<Statement> {
    let fields = fields(json, "it")?;
    let field = |wanted: &str| {
        fields.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    };
    let required = |name: &str| field(name).ok_or_else(|| Malformed(format!("{name} is missing")));
    let effect = match texts(required("Effect")?, "Effect")?[..] {
        ["Allow"] => Effect::Allow,
        ["Deny"] => Effect::Deny,
        _ => return Err(Malformed("Effect must be \"Allow\" or \"Deny\"".to_owned())),
    };
    for (name, value) in fields {
        let negated = || format!("{name} is not supported: list what the statement is for");
        match name.to_ascii_lowercase().as_str() {
            "sid" | "effect" | "principal" | "action" | "resource" | "condition" => {}
            // Some servers write these into each policy that they export.
            "notaction" | "notresource" if items(value).is_empty() => {}
            "notprincipal" if effect == Effect::Allow => return Err(Malformed(negated())),
            "notprincipal" => {
                return Err(Unsupported(negated() + ", or test aws:username with StringNotEquals"));
            }
            "notaction" | "notresource" => return Err(Unsupported(negated())),
            _ => return Err(Malformed(format!("{name:?} is not a valid element of a statement"))),
        }
    }
    let mut key_principals = Vec::new();
    let principals = match (subject, field("Principal")) {
        (Subject::Bucket(_), _) => parse_principals(required("Principal")?, &mut key_principals)?,
        (Subject::Key, None) => Principals::Everybody,
        (Subject::Key, Some(_)) => {
            return Err(Malformed("an access key's policy must not have a Principal: remove it".to_owned()));
        }
    };
    // Before the resources: MinIO's statements for `admin:..` and `kms:..` have none.
    for text in texts(required("Action")?, "Action")? {
        parse_action(text)?;
    }
    let resources =
        texts(required("Resource")?, "Resource")?.into_iter().map(|text| parse_resource(text, subject));
    let name = match field("Sid") {
        Some(Json::Text(sid)) if !sid.is_empty() => sid.clone(),
        Some(_) | None => number.to_string(),
    };
    let mut statement = Statement {
        name,
        effect,
        principals,
        key_principals,
        actions: Actions::NONE,
        resources: resources.collect::<Result<_>>()?,
        conditions: field("Condition").map(parse_conditions).transpose()?.unwrap_or_default(),
    };
    for text in texts(required("Action")?, "Action")? {
        let mut actions = parse_action(text)?;
        match (effect, subject) {
            (Effect::Deny, _) => check_deny_can_apply(&statement, text, actions, subject)?,
            (Effect::Allow, Subject::Bucket(_)) => {
                actions = lendable(text, actions)?;
                within_resources(&statement, text, actions, subject)?;
            }
            (Effect::Allow, Subject::Key) => {}
        }
        statement.actions = statement.actions.and(actions);
    }
    Ok(statement)
}

/// Stands before the id of a key that has the name of a user. Older gateways read the rest as any principal.
pub(crate) const KEY_PRINCIPAL_PREFIX: &str = "arn:aws:iam::key:user/";

fn parse_principals(json: &Json, keys: &mut Vec<String>) -> Result<Principals> {
    let listed = match json {
        Json::Text(_) | Json::List(_) => json,
        Json::Object(_) => match fields(json, "Principal")? {
            [(kind, listed)] if kind == "AWS" => listed,
            kinds => {
                let other = kinds.iter().find(|(kind, _)| kind != "AWS").map_or("", |(kind, _)| kind);
                return Err(Unsupported(format!(
                    "principals of the kind {other:?} are not supported, only \"AWS\""
                )));
            }
        },
    };
    let mut names = Vec::new();
    for text in texts(listed, "Principal")? {
        let name = match text.strip_prefix("arn:aws:iam::") {
            Some(rest) => rest.split_once(":user/").map(|(_, name)| name).filter(|name| *name != "*"),
            None => Some(text),
        };
        let name = name.filter(|name| *name == "*" || !name.contains(['*', '?', ':'])).ok_or_else(|| {
            Unsupported(format!(
                "the principal {text:?} is not supported: name a user, the id of an access key, or \"*\""
            ))
        })?;
        keys.extend(text.strip_prefix(KEY_PRINCIPAL_PREFIX).map(str::to_owned));
        names.push(name.to_owned());
    }
    Ok(if names.iter().any(|name| name == "*") { Principals::Everybody } else { Principals::Named(names) })
}

fn parse_action(text: &str) -> Result<Actions> {
    let lower = text.to_ascii_lowercase();
    let name = if lower == "*" { Some("*") } else { lower.strip_prefix("s3:") };
    let name = name.ok_or_else(|| {
        Unsupported(format!(
            "the action {text:?} is not supported, because it does not begin with `s3:`. Remove this action from the policy"
        ))
    })?;
    let pattern = parse_pattern(name, Wildcards::On)?;
    let named = NAMES.iter().filter(|(_, name)| pattern.matches(&name.to_ascii_lowercase(), None));
    let actions = named.fold(Actions::NONE, |all, (action, _)| all.and((*action).into()));
    if actions == Actions::NONE {
        Err(Malformed(format!("there is no action {text:?} in gfs: check its spelling")))
    } else {
        Ok(actions)
    }
}

/// The actions that a bucket's `Allow` of `text` gives.
fn lendable(text: &str, actions: Actions) -> Result<Actions> {
    let kept = if text.contains(['*', '?']) { Actions::LENT_BY_NAME } else { Actions::NONE };
    let actions = actions.without(Actions::NEVER_LENT.and(kept));
    if actions == Actions::NONE {
        return Err(Unsupported(format!(
            "a bucket's policy can't allow {text:?}: `gfs key create --manage BUCKET` makes an access key that may perform this action"
        )));
    }
    Ok(actions)
}

fn parse_resource(text: &str, subject: Subject<'_>) -> Result<Pattern> {
    let name = if text == "*" { Some(text) } else { text.strip_prefix(RESOURCE_PREFIX) };
    let name =
        name.ok_or_else(|| Malformed(format!("the resource {text:?} must begin with {RESOURCE_PREFIX}")))?;
    let pattern = parse_pattern(name, Wildcards::On)?;
    if name.starts_with('/') || ["//", "/./", "/../"].iter().any(|bad| pattern.contains(bad)) {
        return Err(Malformed(format!(
            "no object can match {text:?}: keys can't have empty, `.` or `..` segments"
        )));
    }
    match (reach_of(&pattern, subject), subject) {
        (Actions::NONE, Subject::Bucket(bucket)) => Err(Malformed(format!(
            "the resource {text:?} is not in this bucket: write {RESOURCE_PREFIX}{bucket} or {RESOURCE_PREFIX}{bucket}/*"
        ))),
        _ => Ok(pattern),
    }
}

/// The actions whose resources can match the pattern.
fn reach_of(pattern: &Pattern, subject: Subject<'_>) -> Actions {
    let (buckets, objects) = match subject {
        Subject::Bucket(name) => {
            (pattern.matches(name, Some(name)), pattern.can_match_after(&format!("{name}/"), None))
        }
        Subject::Key => (!pattern.contains("/"), pattern.contains("/") || pattern.has_wildcard()),
    };
    let only_if = |is_reached, actions| if is_reached { actions } else { Actions::NONE };
    only_if(buckets, Actions::OF_BUCKETS).and(only_if(objects, Actions::OF_OBJECTS))
}

/// Those of the actions of `text` that apply to a resource of the statement. There must be one.
fn within_resources(
    statement: &Statement,
    text: &str,
    actions: Actions,
    subject: Subject<'_>,
) -> Result<Actions> {
    let reach = statement.resources.iter().fold(Actions::NONE, |all, one| all.and(reach_of(one, subject)));
    if actions.overlaps(reach) {
        return Ok(actions.within(reach));
    }
    let needed = match reach.overlaps(Actions::OF_OBJECTS) {
        true => "BUCKET, with a condition on s3:prefix for a part of a list",
        false => "BUCKET/*",
    };
    Err(Malformed(format!(
        "the {:?} of {text:?} applies to none of the statement's resources: this action needs {RESOURCE_PREFIX}{needed}",
        statement.effect
    )))
}

/// Refuses a `Deny` of an action that it would never refuse: its author would feel protected.
fn check_deny_can_apply(
    statement: &Statement,
    text: &str,
    actions: Actions,
    subject: Subject<'_>,
) -> Result<()> {
    // `ListBuckets` is about no bucket: only the key's policy decides it, with the resource `*`.
    let has_all = subject == Subject::Key && statement.resources.iter().any(|one| one.matches("*", None));
    if actions == Action::ListAllMyBuckets.into() && !has_all {
        return Err(Malformed(format!(
            "the Deny of {text:?} would have no effect here: it applies only in the policy of a key (an access key), and only with the resource {RESOURCE_PREFIX}*"
        )));
    }
    let mut actions = within_resources(statement, text, actions, subject)?;
    for condition in statement.conditions.iter().filter(|condition| !condition.is_met_without_key()) {
        actions = actions.within(condition.key.actions());
        if actions == Actions::NONE {
            let key = ConditionKey::NAMES
                .iter()
                .find(|(key, _)| *key == condition.key)
                .map_or("", |(_, name)| name);
            return Err(Malformed(format!(
                "the Deny of {text:?} never applies, because requests for this action have no condition key {key}: give the action a statement \
                 of its own, without that condition"
            )));
        }
    }
    Ok(())
}

fn parse_conditions(json: &Json) -> Result<Vec<Condition>> {
    let mut conditions = Vec::new();
    for (operator, tests) in fields(json, "Condition")? {
        let tests = fields(tests, &format!("{operator:?}"))?;
        if tests.is_empty() {
            return Err(Malformed(format!("the operator {operator:?} has no condition key")));
        }
        for (name, values) in tests {
            conditions.push(parse_condition(operator, name, &texts(values, &format!("{name:?}"))?)?);
        }
    }
    Ok(conditions)
}

fn parse_condition(operator: &str, name: &str, values: &[&str]) -> Result<Condition> {
    let Some(&(key, usual_name)) =
        ConditionKey::NAMES.iter().find(|(_, known)| known.eq_ignore_ascii_case(name))
    else {
        let known = ConditionKey::NAMES.map(|(_, name)| name).join(", ");
        return Err(Unsupported(format!("the condition key {name:?} is not supported: use only {known}")));
    };
    let plain = operator.strip_suffix("IfExists").unwrap_or(operator);
    let truths = || {
        let truths: std::result::Result<Vec<bool>, _> =
            values.iter().map(|text| text.to_ascii_lowercase().parse()).collect();
        truths.map_err(|_| Malformed(format!("{operator} must compare {name} with \"true\" or \"false\"")))
    };
    let patterns = |wildcards| {
        // Clients send the source of a copy with or without a slash at its beginning.
        let plain = values
            .iter()
            .map(|text| text.strip_prefix('/').filter(|_| key == ConditionKey::CopySource).unwrap_or(text));
        plain.map(|text| parse_pattern(text, wildcards)).collect::<Result<_>>().map(Test::Text)
    };
    let (is_address, is_truth) = (key == ConditionKey::SourceIp, key == ConditionKey::SecureTransport);
    let test = match plain {
        "Null" if plain == operator => Test::IsMissing(truths()?),
        "Bool" | "StringEquals" | "StringNotEquals" if is_truth => {
            let words = truths()?.into_iter().map(|truth| parse_pattern(&truth.to_string(), Wildcards::Off));
            Test::Text(words.collect::<Result<_>>()?)
        }
        "IpAddress" | "NotIpAddress" if is_address => {
            Test::Address(values.iter().map(|text| text.parse().map_err(Malformed)).collect::<Result<_>>()?)
        }
        "StringEquals" | "StringNotEquals" if !is_address => patterns(Wildcards::Off)?,
        "StringLike" | "StringNotLike" if !is_address && !is_truth => patterns(Wildcards::On)?,
        _ => {
            let fitting = match (is_address, is_truth) {
                (true, _) => "IpAddress or NotIpAddress",
                (_, true) => "Bool",
                _ => "StringEquals, StringNotEquals, StringLike, StringNotLike or Null",
            };
            return Err(Unsupported(format!(
                "the operator {operator:?} is not supported for {name}: use {fitting}"
            )));
        }
    };
    let text = format!("{usual_name} {operator} {}", values.join(", "));
    Ok(Condition { key, test, is_negated: plain.contains("Not"), if_exists: plain != operator, text })
}
