//! What a policy says about a request.

use std::collections::BTreeMap;

use super::actions::{Action, Actions};
use super::condition::{Condition, ConditionKey, Effect, Fact, Facts};
use super::pattern::Pattern;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Principals {
    /// `*`, also without a signature. In the policy of a key: whoever holds it.
    Everybody,
    /// Names of users and ids of keys.
    Named(Vec<String>),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Statement {
    /// The `Sid`, or else the number of the statement.
    pub(crate) name: String,
    pub(super) effect: Effect,
    pub(super) principals: Principals,
    /// The principals that are written as keys, even if a user has the same name.
    pub(super) key_principals: Vec<String>,
    pub(super) actions: Actions,
    /// Without `arn:aws:s3:::`.
    pub(super) resources: Vec<Pattern>,
    pub(super) conditions: Vec<Condition>,
}

impl Statement {
    pub(crate) fn is_for_everybody(&self) -> bool {
        self.principals == Principals::Everybody
    }
    /// Empty for `*`.
    pub(crate) fn named_principals(&self) -> &[String] {
        if let Principals::Named(names) = &self.principals { names } else { &[] }
    }
    pub(crate) fn is_deny(&self) -> bool {
        self.effect == Effect::Deny
    }
    /// The conditions as they were written.
    pub(crate) fn conditions_text(&self) -> String {
        self.conditions.iter().map(|condition| condition.text.as_str()).collect::<Vec<_>>().join(" and ")
    }
    pub(crate) fn is_allow_for_everybody(&self) -> bool {
        self.effect == Effect::Allow && self.is_for_everybody()
    }
    /// Public as S3 defines it: an `Allow` for everybody, from almost anywhere.
    pub(crate) fn is_public(&self) -> bool {
        self.is_allow_for_everybody() && !self.conditions.iter().any(Condition::shuts_out_strangers)
    }
    /// Whether the two say the same, whatever their names.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        *self == Self { name: self.name.clone(), ..other.clone() }
    }
}

/// A request, as a policy sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Question<'a> {
    /// An `Allow` of one of these actions allows the request.
    pub(crate) allowed_by: Actions,
    pub(crate) denied_by: Actions,
    /// `BUCKET` or `BUCKET/KEY`.
    pub(crate) resource: &'a str,
    pub(crate) facts: &'a Facts,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Policy {
    pub(crate) statements: Vec<Statement>,
    /// The ids that the principals had when the policy was stored. The other principals are keys.
    pub(super) users: BTreeMap<String, u32>,
}

impl Policy {
    pub(crate) fn names_as_key(&self, name: &String) -> bool {
        self.statements.iter().any(|statement| statement.key_principals.contains(name))
    }

    /// The first `Deny` that refuses the request.
    pub(crate) fn denial(&self, question: Question<'_>) -> Option<&Statement> {
        self.matching(Effect::Deny, question).next()
    }

    /// The statements that allow the request, whatever a `Deny` says.
    pub(crate) fn permissions<'a>(&'a self, question: Question<'_>) -> impl Iterator<Item = &'a Statement> {
        self.matching(Effect::Allow, question)
    }

    /// Each `Allow` and `Deny` that matches the request.
    pub(crate) fn applying(&self, question: Question<'_>) -> Vec<&Statement> {
        self.matching(Effect::Allow, question).chain(self.matching(Effect::Deny, question)).collect()
    }

    /// The statements that allow the caller one of these actions, for some resource and on some condition.
    pub(crate) fn allowing<'a>(
        &'a self,
        actions: Actions,
        facts: &Facts,
    ) -> impl Iterator<Item = &'a Statement> {
        self.statements.iter().filter(move |statement| {
            statement.effect == Effect::Allow
                && statement.actions.overlaps(actions)
                && self.names_caller(statement, facts)
        })
    }

    fn matching<'a>(&'a self, effect: Effect, question: Question<'_>) -> impl Iterator<Item = &'a Statement> {
        self.concerning(effect, question).filter(move |statement| {
            statement.conditions.iter().all(|one| one.is_met(question.facts, question.allowed_by, effect))
        })
    }

    /// The statements that match the request, apart from their conditions.
    fn concerning<'a>(
        &'a self,
        effect: Effect,
        question: Question<'_>,
    ) -> impl Iterator<Item = &'a Statement> {
        let Question { resource, facts, .. } = question;
        let actions = if effect == Effect::Allow { question.allowed_by } else { question.denied_by };
        self.statements.iter().filter(move |statement| {
            statement.effect == effect
                && statement.actions.overlaps(actions)
                && self.names_caller(statement, facts)
                && statement.resources.iter().any(|pattern| pattern.matches(resource, facts.user_name()))
        })
    }

    fn names_caller(&self, statement: &Statement, facts: &Facts) -> bool {
        let Principals::Named(names) = &statement.principals else { return true };
        names.iter().any(|name| {
            let is_key = facts.key_id.as_ref() == Some(name);
            let uid = facts.user.as_ref().filter(|(user, _)| user == name).map(|(_, uid)| uid);
            match (statement.effect, self.users.get(name)) {
                (Effect::Deny, _) => is_key || uid.is_some(),
                // Guard later_user: a new user with the name of a removed one gets none of its rights.
                (Effect::Allow, Some(stored)) => uid == Some(stored),
                (Effect::Allow, None) => is_key,
            }
        })
    }

    /// Whether a list that is allowed must leave out this key, because a `Deny` would refuse a longer prefix of it.
    /// Otherwise a list with a shorter prefix would show what the `Deny` hides.
    pub(crate) fn hides_from_list(&self, list: Question<'_>, key: &str) -> bool {
        let Fact::Text(prefix) = list.facts.value(ConditionKey::Prefix) else { return false };
        let selects =
            |pattern: &Pattern| pattern.matches_longer_beginning(key, prefix.len(), list.facts.user_name());
        self.concerning(Effect::Deny, list).any(|statement| {
            statement.conditions.iter().all(|condition| match condition.selected_prefixes() {
                Some(patterns) => patterns.iter().any(selects),
                None => condition.is_met(list.facts, list.allowed_by, Effect::Deny),
            })
        })
    }

    /// Whether an `Allow` is about this bucket, or about objects in it.
    pub(crate) fn allows_something_in(&self, bucket: &str, facts: &Facts) -> bool {
        let beginning = format!("{bucket}/");
        let is_about = |pattern: &Pattern| {
            pattern.matches(bucket, facts.user_name())
                || pattern.can_match_after(&beginning, facts.user_name())
        };
        let others = Actions::ALL.without(Action::ListAllMyBuckets.into());
        let mut allows = self.statements.iter().filter(|statement| statement.effect == Effect::Allow);
        allows.any(|statement| statement.actions.overlaps(others) && statement.resources.iter().any(is_about))
    }

    pub(crate) fn has_deny(&self) -> bool {
        self.statements.iter().any(|statement| statement.effect == Effect::Deny)
    }
    pub(crate) fn has_allow(&self) -> bool {
        self.statements.iter().any(|statement| statement.effect == Effect::Allow)
    }
    pub(crate) fn is_public(&self) -> bool {
        self.statements.iter().any(Statement::is_public)
    }
    pub(crate) fn tests(&self, key: ConditionKey) -> bool {
        self.statements.iter().flat_map(|statement| &statement.conditions).any(|one| one.key == key)
    }
    /// The users and keys that the statements name.
    pub(crate) fn principals(&self) -> impl Iterator<Item = &String> {
        self.statements.iter().flat_map(Statement::named_principals)
    }
}
