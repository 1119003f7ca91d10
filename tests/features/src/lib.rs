//! This crate has no code. Cargo chooses the features of dependencies by the packages that a command names, and compiles a
//! dependency again for each choice. `Cargo.toml` here turns on those features that would differ, and the tests of all crates
//! depend on it. So `cargo test -p CRATE` reuses the dependencies that the tests of other crates have compiled.
