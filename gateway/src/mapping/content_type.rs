//! Guesses the content type of files that were not stored through S3, and so have no stored type.

/// Extensions for which the library has an outdated or unregistered type.
const CORRECTIONS: [(&str, &str); 9] = [
    ("ico", "image/vnd.microsoft.icon"),
    ("m4a", "audio/mp4"),
    ("mjs", "text/javascript"),
    ("otf", "font/otf"),
    ("ts", "video/mp2t"),
    ("woff", "font/woff"),
    ("xml", "application/xml"),
    ("yaml", "application/yaml"),
    ("yml", "application/yaml"),
];
/// Browsers run the scripts in HTML and in any XML, with the gateway's origin. Only files with these extensions get
/// such a type: nobody expects that of `app.config` or `map.kml`.
const PAGES: [&str; 4] = ["htm", "html", "svg", "xml"];

/// The content type of objects that were stored without one.
pub(crate) const UNKNOWN: &str = "binary/octet-stream";

pub(crate) fn from_extension(name: &str) -> Option<&'static str> {
    let extension = name.rsplit_once('.')?.1.to_ascii_lowercase();
    let corrected = CORRECTIONS.iter().find(|(known, _)| *known == extension).map(|(_, kind)| *kind);
    let kind = corrected.or_else(|| mime_guess::from_ext(&extension).first_raw())?;
    (!can_run_scripts(kind) || PAGES.contains(&extension.as_str())).then_some(kind)
}

/// Whether browsers only show or save content of this type. The text comes from a stranger, so it must be one plain type.
pub(crate) fn is_passive(kind: &str) -> bool {
    const FAMILIES: [&str; 5] = ["application/vnd.", "audio/", "font/", "image/", "video/"];
    const OTHERS: [&str; 7] = [
        "application/gzip",
        "application/json",
        "application/msword",
        "application/pdf",
        "application/zip",
        "text/csv",
        "text/plain",
    ];
    let is_plain = kind.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'/' | b'.' | b'-'));
    let is_listed = OTHERS.contains(&kind) || FAMILIES.iter().any(|family| kind.starts_with(family));
    is_plain && is_listed && !can_run_scripts(kind)
}

fn can_run_scripts(kind: &str) -> bool {
    kind == "text/html" || kind.ends_with("/xml") || kind.ends_with("+xml")
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMON: &[(&str, &str)] = &[
        ("avif", "image/avif"),
        ("bmp", "image/bmp"),
        ("css", "text/css"),
        ("csv", "text/csv"),
        ("gif", "image/gif"),
        ("gz", "application/gzip"),
        ("htm", "text/html"),
        ("html", "text/html"),
        ("ico", "image/vnd.microsoft.icon"),
        ("jpeg", "image/jpeg"),
        ("jpg", "image/jpeg"),
        ("js", "text/javascript"),
        ("json", "application/json"),
        ("log", "text/plain"),
        ("md", "text/markdown"),
        ("mjs", "text/javascript"),
        ("mov", "video/quicktime"),
        ("mp3", "audio/mpeg"),
        ("mp4", "video/mp4"),
        ("ogg", "audio/ogg"),
        ("otf", "font/otf"),
        ("pdf", "application/pdf"),
        ("png", "image/png"),
        ("svg", "image/svg+xml"),
        ("tar", "application/x-tar"),
        ("tif", "image/tiff"),
        ("tiff", "image/tiff"),
        ("ttf", "font/ttf"),
        ("txt", "text/plain"),
        ("wasm", "application/wasm"),
        ("wav", "audio/wav"),
        ("webm", "video/webm"),
        ("webp", "image/webp"),
        ("woff", "font/woff"),
        ("woff2", "font/woff2"),
        ("xml", "application/xml"),
        ("zip", "application/zip"),
    ];

    #[test]
    fn type_follows_from_the_ending() {
        for (ending, kind) in COMMON {
            assert_eq!(from_extension(&format!("a.b.{ending}")), Some(*kind), "{ending}");
        }
        assert_eq!(
            (
                from_extension("Page.HTML"),
                from_extension("html"),
                from_extension("a."),
                from_extension("a.unknown")
            ),
            (Some("text/html"), None, None, None)
        );
    }

    #[test]
    fn types_of_data_files_are_known() {
        assert_eq!(from_extension("a.parquet"), Some("application/vnd.apache.parquet"));
        assert_eq!(from_extension("a.yaml"), Some("application/yaml"));
        assert_eq!(from_extension("a.tsv"), Some("text/tab-separated-values"));
        assert_eq!(from_extension("a.tar.xz"), Some("application/x-xz"));
    }

    #[test]
    fn other_files_with_html_or_xml_get_no_type() {
        for ending in ["xhtml", "xht", "shtml", "svgz", "xsl", "config", "kml", "rss"] {
            assert!(mime_guess::from_ext(ending).first_raw().is_some(), "{ending}");
            assert_eq!(from_extension(&format!("a.{ending}")), None, "{ending}");
        }
    }
}
