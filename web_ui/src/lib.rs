//! The web UI that shows and manages a cluster.
//!
//! The server renders all HTML, with templates that escape every value. One script swaps the content, and sends forms
//! and files. Masters of an unsecured cluster show `cluster` through [`answer_for_master`]. `gfs ui` runs [`Page`], which adds
//! `screens` and `actions`. It changes the cluster only by handing a command line to its [`Shell`].
//! [`LoginServer`] serves many users at one address.

mod actions;
mod address;
mod cluster;
mod context;
mod front_page;
#[cfg(test)]
mod fuzz;
mod look;
mod responses;
mod screens;
mod server;
mod shell;
mod viewer;

pub use hyper::HeaderMap;

pub use crate::front_page::{answer_for_master, show_cluster};
pub use crate::server::{Account, Authenticator, Config, Credentials, LoginServer, Page, PublicUrl};
pub use crate::shell::{
    BucketSettings, CommandLine, Content, Expected, Failure, LifecycleRule, LifecycleRun, ListedKey,
    NewEntry, ObjectMetadata, Outcome, Reader, Readers, Shell, SlowRequest,
};
pub use crate::viewer::Viewer;
