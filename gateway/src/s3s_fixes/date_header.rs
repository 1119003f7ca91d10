//! Lets a signature have its time in the header `Date`, as S3 does. s3s reads only `x-amz-date`.

use hyper::header::{AUTHORIZATION, DATE, HeaderValue};
use hyper::http::Extensions;
use hyper::{HeaderMap, Request};
use time::OffsetDateTime;

const AMZ_DATE: &str = "x-amz-date";

/// In the extensions of a request whose `x-amz-date` the gateway has added.
#[derive(Clone, Copy, Debug)]
struct CopiedDate;

/// Gives a signed request the header that s3s needs. The time is a part of the signed text, so it can't be changed.
pub(crate) fn copy_for_signature<B>(request: &mut Request<B>) {
    let headers = request.headers_mut();
    if headers.contains_key(AMZ_DATE) || !headers.contains_key(AUTHORIZATION) {
        return;
    }
    if let Some(date) = headers.get(DATE).and_then(in_basic_form) {
        headers.insert(AMZ_DATE, date);
        request.extensions_mut().insert(CopiedDate);
    }
}

/// Removes the copy once the signature is verified: it would count as an unsigned header.
pub(crate) fn remove_copy(headers: &mut HeaderMap, extensions: &mut Extensions) {
    if extensions.remove::<CopiedDate>().is_some() {
        headers.remove(AMZ_DATE);
    }
}

/// A date as `19941106T084937Z`.
fn in_basic_form(date: &HeaderValue) -> Option<HeaderValue> {
    let text = date.to_str().ok()?;
    if text.ends_with('Z') {
        return Some(date.clone());
    }
    // botocore writes the zone as in a mail.
    let text = text.replace(" -0000", " GMT").replace(" +0000", " GMT");
    let time = OffsetDateTime::from(httpdate::parse_http_date(&text).ok()?);
    let (month, (hour, minute, second)) = (u8::from(time.month()), time.to_hms());
    format!("{}{month:02}{:02}T{hour:02}{minute:02}{second:02}Z", time.year(), time.day()).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The `x-amz-date` that s3s sees, and the one that is left afterwards.
    fn dates(headers: &[(&str, &str)]) -> [Option<String>; 2] {
        let request =
            headers.iter().fold(Request::builder(), |request, (name, value)| request.header(*name, *value));
        let mut request = request.body(()).unwrap();
        let date = |headers: &HeaderMap| headers.get(AMZ_DATE).map(|date| date.to_str().unwrap().to_owned());
        copy_for_signature(&mut request);
        let (mut parts, ()) = request.into_parts();
        let seen = date(&parts.headers);
        remove_copy(&mut parts.headers, &mut parts.extensions);
        [seen, date(&parts.headers)]
    }

    #[test]
    fn date_stands_in_only_for_a_missing_amz_date() {
        let (signed, basic) = (("authorization", "AWS4-HMAC-SHA256 x"), "19941106T084937Z");
        for date in ["Sun, 06 Nov 1994 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:37 -0000", basic] {
            assert_eq!(dates(&[signed, ("date", date)]), [Some(basic.to_owned()), None], "{date}");
            assert_eq!(dates(&[("date", date)]), [None, None]);
        }
        assert_eq!(dates(&[signed, ("date", "Sun, 06 Nov 1994 08:49:37 +0100")]), [None, None]);
        let own = Some("own".to_owned());
        assert_eq!(dates(&[signed, ("date", basic), (AMZ_DATE, "own")]), [own.clone(), own]);
    }
}
