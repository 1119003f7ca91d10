//! The actions. Each makes a [`Plan`] from the fields of its form: its dialog, and the commands that it runs. The plan is
//! made anew for each request, so what the dialog shows is what runs, and its guards see the present state.
//!
//! May use: `address`, `context`, `look`, `shell`, `viewer`.

mod access;
mod dialog;
mod disks;
mod files;
mod locks;
mod plan;
mod servers;
mod settings;
mod trash;

use maud::Markup;

use self::plan::Plan;
use crate::address::Fields;
use crate::context::Context;
use crate::shell::{Content, Failure, Outcome};

pub(crate) use dialog::{refusal, unknown_outcome};

/// The answer to a form.
pub(crate) enum Answer {
    /// A message, or a dialog with a secret.
    Done(Markup),
    /// The dialog again, with what is wrong.
    Refused(Markup),
}

async fn plan(context: &Context<'_>, fields: &Fields) -> Result<Plan, Failure> {
    match fields.text("do") {
        "mkdir" => files::make_directory(fields),
        "upload" => files::upload(context, fields).await,
        "rename" => files::rename(context, fields).await,
        "delete" => files::delete(context, fields).await,
        "create-bucket" => Ok(files::create_bucket(context, fields)),
        "delete-bucket" => files::delete_bucket(context, fields).await,
        "set" => settings::change(context, fields).await,
        "restore" => trash::restore(fields),
        "restore-version" => trash::restore_version(fields),
        "empty" => trash::empty(context, fields).await,
        "end-holder" => locks::end_holder(context, fields).await,
        "create-key" => access::create_key(context, fields).await,
        "remove-key" => access::remove_key(fields),
        "add-user" => access::add_user(context, fields).await,
        "new-token" => access::new_token(context, fields).await,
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
pub(crate) async fn ask(context: &Context<'_>, fields: &Fields, key: &str) -> Result<Markup, Failure> {
    Ok(dialog::form(&plan(context, fields).await?, fields, key, None))
}

/// The part of a dialog that follows what is typed.
pub(crate) async fn preview(context: &Context<'_>, fields: &Fields) -> Result<Markup, Failure> {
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
        }
    }
    match outcome {
        Ok(outcome) => Answer::Done(dialog::done(&plan, &outcome)),
        // No form: another attempt could do it twice.
        Err(failure) if failure.may_have_happened => Answer::Refused(unknown_outcome(&failure)),
        Err(failure) => Answer::Refused(dialog::form(&plan, fields, &new_key(), Some(&failure))),
    }
}
