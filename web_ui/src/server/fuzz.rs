//! The server's part of the fuzz target `web_requests`.

use hyper::StatusCode;
use hyper::header::{CONTENT_DISPOSITION, CONTENT_LENGTH};
use hyper::http::request::Parts;

use super::guard::{Guard, cookies_of};
use super::login::screen_or_home;
use super::ranges::Offer;
use super::site::Site;
use crate::address::Fields;

/// No request is admitted without the secrets, a login leads to no other website, and a download stays within its file.
pub(crate) fn check_request(request: &Parts, fields: &Fields) {
    let url = fields.parsed("url");
    let mut guard = Guard::new(Site { address: "ui.test:7100".to_owned(), is_encrypted: false, url });
    "d".clone_into(&mut guard.directory);
    assert!(guard.admit(request).is_err(), "a request without the cookie was admitted");
    assert!(cookies_of(request).all(|value| !value.contains(';')));
    let screen = screen_or_home(fields.text("next")).split('?').next().unwrap_or_default();
    assert!(!screen.contains([':', '/', '\\']), "a login leads to {screen}");
    for length in [0, 1, 1000, u64::MAX] {
        let offer = Offer { name: fields.text("name"), content_type: "a/b", length, tag: "tag".to_owned() };
        let Ok(answer) = offer.answer(request) else { continue };
        let (range, headers) = (answer.body(), answer.headers());
        let is_part = answer.status() == StatusCode::PARTIAL_CONTENT;
        assert!(if is_part { !range.is_empty() && range.end <= length } else { *range == (0..length) });
        assert_eq!(headers[CONTENT_LENGTH], (range.end - range.start).to_string());
        let disposition = headers[CONTENT_DISPOSITION].to_str().unwrap();
        assert_eq!(disposition.matches(['"', ';']).count(), 4, "{disposition}");
    }
}
