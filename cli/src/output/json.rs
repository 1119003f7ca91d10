//! Builds the values of `--json` output.

use std::time::Duration;

/// Declares structs of `--json` output as tables: each row has a field's name, its type and its value.
///
/// `struct Name from (arguments) { field: Type = value, }` gives a struct that derives `Serialize`, and
/// a function `Name::new(arguments)` that computes the values.
macro_rules! json_structs {
    ($(
        $(#[$attribute:meta])*
        $visibility:vis struct $name:ident $(<$lifetime:lifetime>)?
        from ($($argument:ident: $argument_type:ty),+ $(,)?) {
            $($(#[$field_attribute:meta])* $field_visibility:vis $field:ident: $type:ty = $value:expr,)+
        }
    )+) => {$(
        $(#[$attribute])*
        #[derive(serde::Serialize)]
        $visibility struct $name $(<$lifetime>)? {
            $($(#[$field_attribute])* $field_visibility $field: $type,)+
        }

        impl $(<$lifetime>)? $name $(<$lifetime>)? {
            $visibility fn new($($argument: $argument_type),+) -> Self {
                Self { $($field: $value,)+ }
            }
        }
    )+};
}
pub(crate) use json_structs;

pub(crate) fn to_millis(time: Duration) -> Option<u64> {
    u64::try_from(time.as_millis()).ok()
}

/// Messages have an empty text where JSON has `null`.
pub(crate) fn unless_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}
