//! What an action asks, and what it would run.

use gfs_proto::text::escape_controls;
use maud::{Html, html};

use super::share_links::WantedLink;
use crate::address::Fields;
use crate::shell::{CommandLine, Failure};

#[derive(Default)]
pub(super) struct Plan {
    pub(super) title: &'static str,
    /// The label of the button.
    pub(super) verb: &'static str,
    pub(super) is_destructive: bool,
    /// Explanations and inputs.
    pub(super) body: Html,
    /// The fields that say what the action is about. The form sends them again.
    pub(super) hidden: Vec<(&'static str, String)>,
    pub(super) commands: Vec<CommandLine>,
    pub(super) shared: Option<WantedLink>,
    /// What the typed values would mean. It follows each key.
    pub(super) effect: Option<Html>,
    /// Why the action can't run with what was typed so far.
    pub(super) lack: Option<String>,
    /// What the user has to accept with a tick.
    pub(super) warning: Option<String>,
    /// What the user has to type, because the action can't be undone.
    pub(super) typed: Option<String>,
    /// Whether the script may send the form without showing it.
    pub(super) needs_no_question: bool,
    /// The message after success.
    pub(super) done: String,
}

impl Plan {
    pub(super) fn new(title: &'static str, verb: &'static str, command: CommandLine, done: String) -> Self {
        Self { title, verb, commands: vec![command], done, ..Self::default() }
    }

    /// Keeps these fields in the form.
    pub(super) fn keeping(mut self, fields: &Fields, names: &[&'static str]) -> Self {
        for name in names {
            self.hidden.extend(fields.all(name).map(|value| (*name, value.to_owned())));
        }
        self
    }

    /// Checks that the form is complete and confirmed.
    pub(super) fn check(&self, fields: &Fields) -> Result<(), Failure> {
        if let Some(lack) = &self.lack {
            return Err(Failure::new(lack));
        }
        if self.warning.is_some() && !fields.has("accepted") {
            return Err(Failure::new("Read the warning, and tick its checkbox to continue."));
        }
        // People type a name as the web UI shows it.
        match &self.typed {
            Some(name) if fields.text("typed").trim() != escape_controls(name).trim() => {
                Err(Failure::new("This can't be undone: type the name to confirm it."))
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// An input with its label. `hint` stands below it.
pub(super) fn input(label: &str, name: &str, value: &str, hint: &str) -> Html {
    html! {
        label.field {
            span { (label) }
            input name=(name) value=(value) autocomplete="off" autocapitalize="off" spellcheck="false";
            @if !hint.is_empty() { small { (hint) } }
        }
    }
}

/// A choice among values, each with its label.
pub(super) fn choice(label: &str, name: &str, chosen: &str, options: &[(&str, &str)]) -> Html {
    html! {
        label.field {
            span { (label) }
            select name=(name) { @for (value, text) in options { option value=(value) selected[*value == chosen] { (escape_controls(text)) } } }
        }
    }
}
