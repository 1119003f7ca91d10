//! The API of releases 0.1 and 0.2, with the errors and defaults it had then. It only wraps the same code as `fs`.
//!
//! May use: `values`, `state`, `namespace`, `file`, `record`, `transfer`, `admin`, `connect`, `fs`.

#![allow(deprecated, reason = "the older calls use each other")]
#![expect(clippy::missing_errors_doc, reason = "the calls of `fs` that replace these name the errors")]

/// Each row `name(arguments) -> Output => target, deprecated "note";` is a method that passes its arguments on to
/// `self.target`.
macro_rules! forwarded {
    ($(
        $(#[$doc:meta])*
        $name:ident($($argument:ident: $type:ty),*) -> $output:ty => $($target:ident).+, deprecated $note:literal;
    )*) => {$(
        $(#[$doc])*
        #[deprecated(note = $note)]
        pub async fn $name(&self, $($argument: $type),*) -> Result<$output> {
            self.$($target).+($($argument),*).await
        }
    )*};
}

mod admin;
mod client;
mod conversions;
mod file;

pub use file::{Claim, File, Held};
