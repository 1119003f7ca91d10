//! The actions. Each makes a [`Plan`] from the fields of its form: its dialog, and the commands that it runs. The plan is
//! made anew for each request, so what the dialog shows is what runs, and its guards see the present state.
//!
//! May use: `address`, `context`, `look`, `shell`, `viewer`.

mod access;
mod dialog;
mod disks;
mod files;
mod locks;
mod new_entries;
mod objects;
mod permissions;
mod plan;
mod readers;
mod servers;
mod settings;
mod share_links;
mod trash;

use futures::FutureExt;
use maud::Html;

use self::plan::Plan;
use crate::address::Fields;
use crate::context::Context;
use crate::shell::{Content, Failure, Outcome};

pub(crate) use dialog::{refusal, unknown_outcome};
#[cfg(test)]
pub(crate) use permissions::fuzz_permissions;

/// The actions that S3 has too. Only these are open to the root key.
const OF_ROOT_KEY: [&str; 12] = [
    "mkdir",
    "upload",
    "rename",
    "delete",
    "delete-selected",
    "share",
    "revoke-link",
    "tag",
    "create-bucket",
    "delete-bucket",
    "set",
    "restore-version",
];

/// The answer to a form.
pub(crate) enum Answer {
    /// A message, or a dialog with a secret.
    Done(Html),
    /// The dialog again, with what is wrong.
    Refused(Html),
}

async fn plan(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    if context.viewer.is_root_key() && !OF_ROOT_KEY.contains(&fields.text("do")) {
        return Err(Failure::new("The S3 root key can't do this. Log in with a token."));
    }
    for name in ["path", "in"] {
        if fields.has(name) {
            context.shell.check_reach(fields.text(name)).await?;
        }
    }
    match fields.text("do") {
        "mkdir" => files::make_directory(context, fields).await,
        "upload" => files::upload(context, fields).await,
        "rename" => files::rename(context, fields).await,
        "delete" => files::delete(context, fields).await,
        "delete-selected" => files::delete_selected(context, fields).boxed().await,
        "share" => share_links::share(context, fields).await,
        "revoke-link" => share_links::revoke(fields),
        "share-links" => share_links::switch(context, fields).await,
        "permissions" => permissions::change(context, fields).await,
        "private-buckets" => permissions::private_buckets(context, fields).await,
        "tag" => objects::tag(context, fields).await,
        "create-bucket" => files::create_bucket(context, fields).await,
        "delete-bucket" => files::delete_bucket(context, fields).await,
        "set" => settings::change(context, fields).await,
        "restore" => trash::restore(fields),
        "restore-version" => trash::restore_version(fields),
        "empty" => trash::empty(context, fields).await,
        "end-holder" => locks::end_holder(context, fields).await,
        "create-key" => access::create_key(context, fields).await,
        "renew-key" => access::renew_key(fields),
        "remove-key" => access::remove_key(fields),
        "add-user" => access::add_user(context, fields).await,
        "new-token" => access::new_token(context, fields).await,
        "renew-user" => access::renew_user(context, fields).await,
        "disable-user" => access::disable_user(context, fields).await,
        "enable-user" => access::enable_user(context, fields).await,
        "remove-user" => access::remove_user(context, fields).await,
        "drain" => servers::drain(context, fields).await,
        "maintenance" => servers::maintenance(context, fields).await,
        "cancel-drain" => servers::cancel_drain(fields),
        "end-maintenance" => servers::end_maintenance(fields),
        "drain-disk" => disks::drain(fields),
        "undrain-disk" => disks::undrain(fields),
        "scrub" => disks::scrub(fields),
        _ => Err(Failure::new("There is no such action.")),
    }
}

/// The dialog of an action. `key` lets its form be sent once.
pub(crate) async fn ask(context: &Context<'_>, fields: &Fields, key: &str) -> Result<Html, Failure> {
    if fields.text("do") == "readers" {
        return readers::show(context, fields).await;
    }
    Ok(dialog::form(&plan(context, fields).await?, fields, key, None))
}

/// The part of a dialog that follows what is typed.
pub(crate) async fn preview(context: &Context<'_>, fields: &Fields) -> Result<Html, Failure> {
    Ok(dialog::preview(&plan(context, fields).await?, fields))
}

/// Runs an action. `new_key` gives the key for another attempt.
pub(crate) async fn run(
    context: &Context<'_>,
    fields: &Fields,
    mut content: Option<Content>,
    new_key: impl FnOnce() -> String,
) -> Answer {
    let plan = match plan(context, fields).await {
        Ok(plan) => plan,
        Err(failure) => return Answer::Refused(refusal(&failure)),
    };
    let mut outcome = plan.check(fields).map(|()| Outcome::Done);
    for (index, command) in plan.commands.iter().enumerate() {
        if outcome.is_ok() {
            let is_last = index + 1 == plan.commands.len();
            outcome = context.shell.run(command.clone(), content.take_if(|_| is_last)).await;
            if let Err(failure) = &mut outcome
                && index > 0
                && !plan.needs_no_question
            {
                failure.text =
                    format!("Stopped after {index} of {} commands: {}", plan.commands.len(), failure.text);
            }
        }
    }
    if let (Ok(_), Some(link)) = (&outcome, &plan.shared) {
        outcome = link.make(context).await;
    }
    match outcome {
        Ok(outcome) => Answer::Done(dialog::done(&plan, &outcome)),
        // No form: another attempt could do it twice.
        Err(failure) if failure.may_have_happened => Answer::Refused(unknown_outcome(&failure)),
        Err(failure) => Answer::Refused(dialog::form(&plan, fields, &new_key(), Some(&failure))),
    }
}
