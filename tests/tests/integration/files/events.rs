//! Events reach watchers and webhooks: all of them, in order, and only those who may know.

mod receiver;
mod watchers;
mod webhooks;
