//! The pieces of which all screens are made. `assets/page.css` gives them their look.
//!
//! May use: `address`, `viewer`.

pub(crate) mod chart;
pub(crate) mod icons;
pub(crate) mod layout;
pub(crate) mod login_form;
pub(crate) mod parts;
pub(crate) mod values;
