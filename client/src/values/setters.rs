//! The table of a builder's setters.

/// Each row `pub fn name(self, arguments) => change;` is a method that makes the change and returns `self`.
macro_rules! setters {
    ($(
        $(#[$doc:meta])*
        pub fn $name:ident($self:ident $(, $argument:ident: $type:ty)*) => $change:expr;
    )*) => {$(
        $(#[$doc])*
        pub fn $name(mut $self $(, $argument: $type)*) -> Self {
            $change;
            $self
        }
    )*};
}
