//! Settings come in layers: flags, environment variables, and the settings file. Each layer is a value of the struct
//! that declares the flags, so a new flag is also a key of the file.

pub(crate) trait Layer {
    /// Takes each setting that this layer lacks from the `weaker` one.
    fn over(self, weaker: Self) -> Self;
}

impl<T> Layer for Option<T> {
    fn over(self, weaker: Self) -> Self {
        self.or(weaker)
    }
}

impl<T> Layer for Vec<T> {
    fn over(self, weaker: Self) -> Self {
        if self.is_empty() { weaker } else { self }
    }
}

impl Layer for bool {
    fn over(self, weaker: Self) -> Self {
        self || weaker
    }
}

/// Declares a struct of flags, and implements [`Layer`] for it field by field.
macro_rules! settings {
    ($(#[$outer:meta])* $vis:vis struct $name:ident { $($(#[$inner:meta])* $field_vis:vis $field:ident: $type:ty,)* }) => {
        $(#[$outer])*
        $vis struct $name { $($(#[$inner])* $field_vis $field: $type,)* }

        impl $crate::args::Layer for $name {
            fn over(self, weaker: Self) -> Self {
                Self { $($field: $crate::args::Layer::over(self.$field, weaker.$field),)* }
            }
        }
    };
}
pub(super) use settings;
