//! The macro that declares the commands. None compiles without its cluster version and its effect.

/// What a command does to the amount of state and data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Effect {
    /// It lets a client grow the state, and is refused while the masters' disks are nearly full (decision 0025).
    Grows,
    /// It frees room, or keeps existing data readable and writable. Locks count as this: they are few, and programs need
    /// them to free room.
    Keeps,
    /// It gives up data that is still there, and is refused while deletions are stopped.
    Deletes,
}

/// Like `tagged!`, with `since VERSION, EFFECT` after each name. A field named `condition` is the command's condition.
macro_rules! commands {
    ($(#[$meta:meta])* pub enum $name:ident {
        $($(#[$variant_meta:meta])* $tag:literal $variant:ident since $version:literal, $effect:ident {
            $($(#[$field_meta:meta])* $field:ident: $type:ty,)*
        })*
    }) => {
        $crate::schema::codec::versioned! {
            $(#[$meta])*
            pub enum $name {
                $($(#[$variant_meta])* $tag $variant since $version { $($(#[$field_meta])* $field: $type,)* })*
            }
        }
        impl $name {
            fn effect(&self) -> Effect {
                match self {
                    $(Self::$variant { .. } => Effect::$effect,)*
                }
            }
            /// The condition on the entry that the command removes, replaces or changes; empty if there is none.
            #[allow(unused_variables, reason = "only one field is of interest")]
            pub fn condition(&self) -> Condition {
                let mut found = Condition::default();
                match self {
                    $(Self::$variant { $($field,)* } => { $(commands!(@condition $field $field found);)* })*
                }
                found
            }
        }
    };
    (@condition condition $value:ident $found:ident) => { $found = *$value };
    (@condition $other:ident $value:ident $found:ident) => {};
}
pub(super) use commands;
