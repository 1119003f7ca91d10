//! The login form.

use gfs_proto::overview::Color;
use maud::{Html, html};

use super::{layout, parts};

pub(crate) struct LoginForm<'a> {
    /// What was typed before. `None` if only tokens are accepted.
    pub(crate) key_id: Option<&'a str>,
    /// The screen after the login.
    pub(crate) next: &'a str,
    pub(crate) problem: Option<&'a str>,
    /// The browser has come with the cookie of a session that this process does not have.
    pub(crate) is_login_unknown: bool,
}

const UNKNOWN_LOGIN: &str = "You are not logged in: your session has ended, or the web UI has restarted. If you have only just logged in, \
                             several web UIs answer at this address, and an administrator must stop all but one.";

impl LoginForm<'_> {
    pub(crate) fn document(&self) -> Html {
        layout::bare(html! {
            div #login .dialog {
                h2 { "Log in" }
                @if let Some(problem) = self.problem { div.failure role="alert" { (parts::note(Color::Red, problem)) } }
                @if self.is_login_unknown { div #unknown-login role="status" { (parts::note(Color::Yellow, UNKNOWN_LOGIN)) } }
                @if let Some(id) = self.key_id {
                    form method="post" action="./" {
                        input type="hidden" name="next" value=(self.next);
                        label.field { span { "Root key" } input name="id" value=(id) required autofocus autocomplete="username" autocapitalize="off" spellcheck="false"; }
                        label.field {
                            span { "Secret" }
                            input type="password" name="secret" required autocomplete="current-password";
                            small { "For buckets and objects. Keys, users and servers need the file " code { "token" } " of the data directory." }
                        }
                        button.primary type="submit" { "Log in with the key" }
                    }
                }
                form method="post" action="./" {
                    input type="hidden" name="next" value=(self.next);
                    label.field {
                        span { "Token" }
                        input type="password" name="token" required autofocus[self.key_id.is_none()] autocomplete="current-password";
                        small { "An administrator makes one with " code { "gfs user add" } "." }
                    }
                    button.primary[self.key_id.is_none()] type="submit" { "Log in with the token" }
                }
            }
        })
    }
}
