//! Takes the settings out of TOML tables, and collects all mistakes with their lines. No mistake quotes a line or an
//! unknown name: either may be a secret.

use std::cell::RefCell;
use std::collections::BTreeMap;

use gfs_proto::text::escape_controls;
use toml::de::{DeTable, DeValue};

#[derive(Debug)]
pub(super) struct Mistake {
    pub(super) line: usize,
    pub(super) text: String,
}

/// Where a table and its settings are.
#[derive(Clone, Debug)]
pub(super) struct Lines {
    table: usize,
    settings: BTreeMap<String, usize>,
}

impl Lines {
    pub(super) fn of(&self, setting: &str) -> usize {
        let line = self.settings.get(setting).or_else(|| self.settings.get(&format!("{setting}-file")));
        line.copied().unwrap_or(self.table)
    }
}

pub(super) struct Reader {
    line_ends: Vec<usize>,
    mistakes: RefCell<Vec<Mistake>>,
}

impl Reader {
    pub(super) fn new(text: &str) -> Self {
        Self { line_ends: text.match_indices('\n').map(|(at, _)| at).collect(), mistakes: RefCell::default() }
    }

    pub(super) fn line_at(&self, position: usize) -> usize {
        self.line_ends.partition_point(|end| *end < position) + 1
    }

    pub(super) fn refuse(&self, line: usize, text: &str) {
        self.mistakes.borrow_mut().push(Mistake { line, text: escape_controls(text) });
    }

    pub(super) fn into_mistakes(self) -> Vec<Mistake> {
        self.mistakes.into_inner()
    }
}

pub(super) struct Table<'a> {
    reader: &'a Reader,
    pub(super) lines: Lines,
    left: BTreeMap<&'a str, &'a DeValue<'a>>,
    /// The names that were asked for.
    known: Vec<&'static str>,
}

/// Numbers, switches and dates may stand with or without quotes.
fn text_of(value: &DeValue<'_>) -> Result<String, String> {
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) if number.radix() == 10 => Ok(number.as_str().to_owned()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        DeValue::Datetime(date) => Ok(date.to_string()),
        DeValue::Integer(_) | DeValue::Float(_) | DeValue::Array(_) | DeValue::Table(_) => {
            Err("write one string in quotes, or a decimal integer".to_owned())
        }
    }
}

impl<'a> Table<'a> {
    pub(super) fn new(reader: &'a Reader, line: usize, table: &'a DeTable<'a>) -> Self {
        let settings =
            table.iter().map(|(name, _)| (name.get_ref().to_string(), reader.line_at(name.span().start)));
        let left = table.iter().map(|(name, value)| (&**name.get_ref(), value.get_ref())).collect();
        Self { reader, lines: Lines { table: line, settings: settings.collect() }, left, known: Vec::new() }
    }

    /// An empty name stands for the whole table.
    pub(super) fn refuse(&self, name: &str, text: &str) {
        let text = if name.is_empty() { text.to_owned() } else { format!("{name}: {text}") };
        self.reader.refuse(self.lines.of(name), &text);
    }

    /// Whether the table has this setting, even if its value is wrong.
    pub(super) fn has(&self, name: &str) -> bool {
        self.lines.settings.contains_key(name)
    }

    /// Refuses a table that has more than one of these settings.
    pub(super) fn allow_one_of(&self, names: &[&str]) {
        if let Some(second) = names.iter().filter(|name| self.has(name)).nth(1) {
            self.refuse(second, &format!("write only one of {}", names.join(", ")));
        }
    }

    fn take<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&'a DeValue<'a>) -> Result<T, String>,
    ) -> Option<T> {
        self.known.push(name);
        parse(self.left.remove(name)?).map_err(|text| self.refuse(name, &text)).ok()
    }

    pub(super) fn one<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.take(name, |value| parse(&text_of(value)?))
    }

    /// For a value that TOML must not interpret, as it would `1_000`.
    pub(super) fn quoted<T>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        self.take(name, |value| parse(value.as_str().ok_or("write a quoted string")?))
    }

    /// A single value counts as a list of one.
    pub(super) fn list<T, All: FromIterator<T>>(
        &mut self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Option<All> {
        self.take(name, |value| match value.as_array() {
            Some(items) => items.into_iter().map(|item| parse(&text_of(item.get_ref())?)).collect(),
            None => std::iter::once(parse(&text_of(value)?)).collect(),
        })
    }

    pub(super) fn texts_by_name(&mut self, name: &'static str) -> Option<BTreeMap<String, String>> {
        self.take(name, |value| {
            let table = value.as_table().ok_or("write a table, such as { team = \"web\" }")?;
            table
                .iter()
                .map(|(name, value)| Ok((name.get_ref().to_string(), text_of(value.get_ref())?)))
                .collect()
        })
    }

    /// The tables `[SECTION.NAME]`, with their names.
    pub(super) fn sections(&mut self, section: &'static str) -> Vec<(&'a str, Self)> {
        let (reader, advice) = (self.reader, format!("write a table, such as [{section}.NAME]"));
        let all = self.take(section, |value| value.as_table().ok_or_else(|| advice.clone()));
        let named = all.into_iter().flatten().filter_map(|(name, value)| {
            let line = reader.line_at(name.span().start);
            let Some(table) = value.get_ref().as_table() else {
                reader.refuse(line, &advice);
                return None;
            };
            Some((&**name.get_ref(), Self::new(reader, line, table)))
        });
        named.collect()
    }

    /// The tables `[[..NAME]]`.
    pub(super) fn rows(&mut self, name: &'static str) -> Option<Vec<Self>> {
        let reader = self.reader;
        self.take(name, |value| {
            let rows = value.as_array().and_then(|rows| {
                let tables = rows.into_iter().map(|row| {
                    Some(Self::new(reader, reader.line_at(row.span().start), row.get_ref().as_table()?))
                });
                tables.collect()
            });
            rows.ok_or_else(|| format!("write a table for each rule, such as [[buckets.NAME.{name}]]"))
        })
    }

    /// Refuses the settings that nobody has asked for. `what` names the table, as in "a key".
    pub(super) fn finish(self, what: &str) -> Lines {
        for (name, value) in &self.left {
            let dots = if value.is_table() { "; write a name with dots in quotes" } else { "" };
            let text = format!("{what} has no such setting; it allows only {}{dots}", self.known.join(", "));
            self.reader.refuse(self.lines.of(name), &text);
        }
        self.lines
    }
}
