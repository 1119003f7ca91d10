//! Uploads by HTML forms. A form whose signature and conditions hold becomes a `PutObject`, so it passes the same
//! checks as any other upload. The library s3s would collect the file in memory.
//!
//! May use: `auth`, `mapping`, `operations`, `s3s_fixes`, `transfer`.

mod answer;
mod fields;
pub(crate) mod form;
mod policy;
mod reader;
mod signature;

#[cfg(test)]
pub(crate) mod tests;
