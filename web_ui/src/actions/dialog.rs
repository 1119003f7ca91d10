//! The HTML of dialogs, and of the answers to them.

use gfs_proto::overview::Color;
use maud::{Html, html};

use super::plan::Plan;
use crate::address::Fields;
use crate::look::parts;
use crate::look::values::{name, sentence};
use crate::shell::{Failure, Outcome};

pub(super) fn form(plan: &Plan, fields: &Fields, key: &str, failure: Option<&Failure>) -> Html {
    // As one encoded field, because browsers change the line breaks in the values of forms, and names may have some.
    let mut about = form_urlencoded::Serializer::new(String::new());
    about.append_pair("do", fields.text("do")).append_pair("key", key).append_pair("asked", "yes");
    let about = about.extend_pairs(&plan.hidden).finish();
    html! {
        form.dialog data-fields=(about) data-at-once[plan.needs_no_question && failure.is_none()] {
            h2 #dialog-title { (plan.title) }
            (plan.body)
            @if let Some(typed) = &plan.typed {
                label.field {
                    span { "This can't be undone. Type " strong.typed { (name(typed)) } " to confirm" }
                    input name="typed" required autocomplete="off" autocapitalize="off" spellcheck="false";
                }
            }
            (preview(plan, fields))
            @if let Some(failure) = failure { div.failure role="alert" { (parts::note(Color::Red, &failure.text)) } }
            footer {
                button type="button" data-close { "Cancel" }
                button.primary.destructive[plan.is_destructive] type="submit" { (plan.verb) }
            }
        }
    }
}

pub(super) fn preview(plan: &Plan, fields: &Fields) -> Html {
    let commands: Vec<String> = plan.commands.iter().map(ToString::to_string).collect();
    html! {
        div #preview {
            @if let Some(effect) = &plan.effect { (effect) }
            @if let Some(warning) = &plan.warning {
                label.note.yellow { input type="checkbox" name="accepted" required checked[fields.has("accepted")]; span { (sentence(warning)) } }
            }
            @if plan.shared.is_none() {
                div.field {
                    span { "The same in a shell" }
                    @if let Some(lack) = &plan.lack { p.lack { (sentence(lack)) } } @else { (parts::command(&commands.join("\n"))) }
                }
            }
        }
    }
}

pub(super) fn message(title: &str, body: Html) -> Html {
    html! { div.dialog { h2 #dialog-title { (title) } (body) footer { button.primary type="button" data-close { "Close" } } } }
}

pub(crate) fn refusal(failure: &Failure) -> Html {
    message("Nothing was changed", html! { div.failure { (parts::note(Color::Red, &failure.text)) } })
}

pub(crate) fn unknown_outcome(failure: &Failure) -> Html {
    let body = html! {
        p { "The cluster has not confirmed the change. The web UI does not repeat it: check whether it was made before you try again." }
        div.failure { (parts::note(Color::Yellow, &format!("It may have happened: {}", failure.text))) }
    };
    message("The outcome is unknown", body)
}

/// The answer to a form that has succeeded. It is the only place where a secret appears.
pub(super) fn done(plan: &Plan, outcome: &Outcome) -> Html {
    let secret =
        |label: &str, text: &str| html! { div.field.secret { span { (label) } (parts::command(text)) } };
    let shown = match outcome {
        Outcome::Done => {
            return html! { div.toast { (parts::sign(Color::Green)) p { (sentence(&plan.done)) } } };
        }
        Outcome::ShareLink(url) => {
            return message(
                "Copy the link now",
                html! { p { (sentence(&plan.done)) } (secret("Share link", url)) },
            );
        }
        Outcome::Token(token) => secret("Token, for gfs login", token),
        Outcome::NewUser { token, readable } => html! {
            (secret("Token, for gfs login", token))
            @if let Some(readable) = readable { div.field { span { "Access" } p { (sentence(readable)) } } }
        },
        Outcome::Key { id, secret: key } => html! {
            (secret("Access key id", id))
            (secret("Secret access key", key))
            (secret("Both, for a shell", &format!("export AWS_ACCESS_KEY_ID={id} AWS_SECRET_ACCESS_KEY={key}")))
        },
    };
    message(
        "Copy the secret now",
        html! { p { (sentence(&plan.done)) " Its secret is shown only this once." } (shown) },
    )
}
