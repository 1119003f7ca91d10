//! The statements of a policy as JSON, for code that stores a policy again with some of them changed or left out.

use serde_json::{Value, json};

use super::document::without_bom;

fn field<'a>(object: &'a Value, wanted: &str) -> Option<&'a Value> {
    object.as_object()?.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
}

/// A single value counts as a list of one.
fn items(value: Option<&Value>) -> &[Value] {
    value.map_or(&[], |value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
}

/// The statements of a valid policy, as they were written.
pub(crate) fn statements_of(text: &str) -> Vec<Value> {
    items(field(&serde_json::from_str(without_bom(text)).unwrap_or_default(), "Statement")).to_vec()
}

pub(crate) fn is_deny(statement: &Value) -> bool {
    items(field(statement, "Effect")).iter().any(|effect| effect == "Deny")
}

pub(crate) fn document_of(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}
