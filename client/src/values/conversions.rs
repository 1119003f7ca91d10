//! The table of the types that convert into the type of an argument.

/// Each row `[generics] (value: Source) => result;` implements `From<Source>` for the target. The generics are optional.
macro_rules! conversions {
    (into $target:ty: $($([$($generics:tt)*])? ($value:ident: $source:ty) => $result:expr;)*) => {$(
        impl$(<$($generics)*>)? From<$source> for $target {
            fn from($value: $source) -> Self {
                $result
            }
        }
    )*};
}
