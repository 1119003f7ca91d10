//! The message and the fields of a log event, as values.

use std::fmt::Debug;

use serde_json::Value;
use tracing::field::{Field, Visit};
use tracing_subscriber::field::RecordFields;

#[derive(Debug, Default)]
pub(super) struct Fields {
    pub(super) message: String,
    pub(super) values: Vec<(&'static str, FieldValue)>,
}

#[derive(Debug)]
pub(super) enum FieldValue {
    /// A number or a switch.
    Plain(Value),
    /// A string, which lines of text show in quotes.
    Quoted(String),
    /// The text of any other type.
    Formatted(String),
}

impl Fields {
    /// Adds the trace id of the operation for which this task works.
    pub(super) fn of(event: impl RecordFields) -> Self {
        let mut fields = Self::default();
        event.record(&mut fields);
        if let Some(trail) =
            gfs_proto::trace::current().filter(|_| fields.values.iter().all(|(name, _)| *name != "trail"))
        {
            fields.values.push(("trail", FieldValue::Formatted(trail.to_string())));
        }
        fields
    }

    /// The message, then `name=value` for each field. Nothing is escaped but quoted strings.
    pub(super) fn to_text(&self) -> String {
        let values = self.values.iter().map(|(name, value)| match value {
            FieldValue::Plain(value) => format!("{name}={value}"),
            FieldValue::Quoted(text) => format!("{name}={text:?}"),
            FieldValue::Formatted(text) => format!("{name}={text}"),
        });
        let message = Some(self.message.clone()).filter(|message| !message.is_empty());
        message.into_iter().chain(values).collect::<Vec<_>>().join(" ")
    }

    fn add(&mut self, field: &Field, value: FieldValue) {
        match (field.name(), value) {
            ("message", FieldValue::Quoted(text) | FieldValue::Formatted(text)) => self.message = text,
            // Libraries that use the crate `log` add the place in their source.
            (name, _) if name.starts_with("log.") => {}
            (name, value) => self.values.push((name, value)),
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.add(field, FieldValue::Formatted(format!("{value:?}")));
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, FieldValue::Quoted(value.to_owned()));
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, FieldValue::Plain(value.into()));
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, FieldValue::Plain(value.into()));
    }
}
