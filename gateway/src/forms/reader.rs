//! Reads a body in the encoding `multipart/form-data`: the fields into memory, and the file piece by piece.

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use memchr::memmem::{self, Finder};
use s3s::{Body, S3Error, S3Result, s3_error};

use crate::transfer::upload::to_body_error;

/// Maximum size of all that comes before the file, as in S3. As much may follow the file.
pub(super) const FIELDS_BYTES_MAX: usize = 20 << 10;
/// Maximum length of a boundary (RFC 2046).
const BOUNDARY_BYTES_MAX: usize = 70;
/// The name of the field with the content.
const FILE: &str = "file";

/// What comes before the content of the file.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct FormHead {
    /// Names in lower case, and values.
    pub(super) fields: Vec<(String, String)>,
    /// Without directories.
    pub(super) file_name: String,
    /// The `Content-Type` of the file's part, in lower case and without parameters.
    pub(super) file_type: String,
}

struct PartHead {
    name: String,
    file_name: String,
    file_type: String,
}

pub(super) struct FormReader {
    body: Body,
    buffer: BytesMut,
    /// Finds the line that ends a part.
    delimiter: Finder<'static>,
    /// The bytes that were taken from the buffer, since the beginning of the form or the end of the file.
    field_bytes: usize,
    /// Whether the delimiter after the last part was read.
    is_closed: bool,
}

impl FormReader {
    pub(super) fn new(content_type: &str, body: Body) -> S3Result<Self> {
        let boundary = parameters_in(content_type).into_iter().find(|(name, _)| name == "boundary");
        let boundary = boundary.filter(|(_, value)| (1..=BOUNDARY_BYTES_MAX).contains(&value.len()));
        let (_, boundary) = boundary.ok_or_else(|| {
            malformed(
                "its Content-Type has no valid boundary; in a browser, leave that header to the browser",
            )
        })?;
        let delimiter = Finder::new(format!("\r\n--{boundary}").as_bytes()).into_owned();
        // With a line end before it, the first delimiter looks like all others.
        Ok(Self { body, buffer: BytesMut::from("\r\n"), delimiter, field_bytes: 0, is_closed: false })
    }

    pub(super) async fn read_head(&mut self) -> S3Result<FormHead> {
        let mut fields = Vec::new();
        self.read_value().await?;
        while let Some(PartHead { name, file_name, file_type }) = self.read_part_head().await? {
            if name == FILE {
                return Ok(FormHead { fields, file_name, file_type });
            }
            let value = String::from_utf8(self.read_value().await?);
            fields.push((name, value.map_err(|_| malformed("a field is not UTF-8"))?));
        }
        Err(not_one_file())
    }

    /// After [`Self::read_head`]: the most that the file can have in a body of this length.
    pub(super) fn file_bytes_max(&self, body_bytes: u64) -> u64 {
        // The line end that `new` has added stands for the two bytes after the delimiter.
        body_bytes.saturating_sub((self.field_bytes + self.delimiter.needle().len()) as u64)
    }

    /// The next piece of the file. `None` comes only after the end of the whole form, so a form that is cut off fails.
    pub(super) async fn read_file_piece(&mut self) -> S3Result<Option<Bytes>> {
        if let Some(piece) = self.read_piece().await? {
            return Ok(Some(piece));
        }
        self.field_bytes = 0;
        // S3 ignores later fields, such as the button. But one of these could be a checksum, a lock or a key.
        while let Some(PartHead { name, .. }) = self.read_part_head().await? {
            if name == FILE {
                return Err(not_one_file());
            }
            if name.starts_with("x-amz-") || name.starts_with("if-") || name == "content-md5" {
                return Err(late_field(&name));
            }
            self.read_value().await?;
        }
        Ok(None)
    }

    /// The next piece of the present part; `None` at its delimiter.
    async fn read_piece(&mut self) -> S3Result<Option<Bytes>> {
        let length = self.delimiter.needle().len();
        loop {
            let found = self.delimiter.find(&self.buffer);
            // The end of the buffer may be the beginning of a delimiter, which two more bytes follow.
            let content = found.unwrap_or(self.buffer.len().saturating_sub(length + 2));
            if content > 0 {
                return Ok(Some(self.buffer.split_to(content).freeze()));
            }
            if let Some(after) = found.and(self.buffer.get(length..length + 2)) {
                self.is_closed = after == b"--";
                if !self.is_closed && after != b"\r\n" {
                    return Err(malformed("a boundary line has extra characters"));
                }
                self.buffer.advance(length);
                self.field_bytes += length;
                return Ok(None);
            }
            self.fill_buffer().await?;
        }
    }

    async fn read_value(&mut self) -> S3Result<Vec<u8>> {
        let mut value = Vec::new();
        while let Some(piece) = self.read_piece().await? {
            self.count_field_bytes(piece.len())?;
            value.extend_from_slice(&piece);
        }
        Ok(value)
    }

    /// Reads the headers of the next part; `None` at the end of the form.
    async fn read_part_head(&mut self) -> S3Result<Option<PartHead>> {
        const END: &[u8] = b"\r\n\r\n";
        if self.is_closed {
            return Ok(None);
        }
        let mut searched = 0;
        let length = loop {
            if let Some(found) = memmem::find(&self.buffer[searched..], END) {
                break searched + found + END.len();
            }
            if self.field_bytes + self.buffer.len() > FIELDS_BYTES_MAX {
                return Err(too_many_fields());
            }
            searched = self.buffer.len().saturating_sub(END.len());
            self.fill_buffer().await?;
        };
        self.count_field_bytes(length)?;
        let head = parse_part_head(&String::from_utf8_lossy(&self.buffer.split_to(length)));
        head.map(Some).ok_or_else(|| malformed("one of its parts has no field name"))
    }

    fn count_field_bytes(&mut self, bytes: usize) -> S3Result<()> {
        self.field_bytes += bytes;
        if self.field_bytes > FIELDS_BYTES_MAX { Err(too_many_fields()) } else { Ok(()) }
    }

    async fn fill_buffer(&mut self) -> S3Result<()> {
        let data = self.body.next().await.ok_or_else(|| malformed("it ends before its last boundary"))?;
        self.buffer.extend_from_slice(&data.map_err(|error| to_body_error(&*error))?);
        Ok(())
    }
}

fn parse_part_head(text: &str) -> Option<PartHead> {
    let header = |wanted: &str| {
        let mut headers = text.split("\r\n").filter_map(|line| line.split_once(':'));
        headers.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    };
    let file_type = header("content-type").and_then(|value| value.split(';').next());
    let file_type = file_type.unwrap_or_default().trim().to_ascii_lowercase();
    let parameters = parameters_in(header("content-disposition")?);
    let parameter = |wanted: &str| parameters.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
    // .NET sends names that are not ASCII as `filename*=utf-8''..` (RFC 5987).
    let encoded =
        parameter("filename*").and_then(|value| urlencoding::decode(value.rsplit('\'').next()?).ok());
    let path = encoded.as_deref().or(parameter("filename").map(String::as_str)).unwrap_or_default();
    let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default().to_owned();
    Some(PartHead { name: parameter("name")?.to_ascii_lowercase(), file_name, file_type })
}

/// The parameters of a header such as `form-data; name="a;b"`, with names in lower case.
fn parameters_in(header: &str) -> Vec<(String, String)> {
    let mut parameters = Vec::new();
    let mut rest = header;
    while let Some((name, after)) = rest.split_once(';').and_then(|(_, next)| next.split_once('=')) {
        let after = after.trim();
        let value;
        (value, rest) = match after.strip_prefix('"') {
            Some(quoted) => {
                // Some programs write a quote as `\"`. Browsers escape no backslash.
                let is_end = |at: &usize| !quoted[..*at].ends_with('\\');
                let end = quoted.match_indices('"').map(|(at, _)| at).find(is_end);
                let end = end.unwrap_or(quoted.trim_end_matches('"').len());
                (quoted[..end].replace("\\\"", "\""), &quoted[end..])
            }
            None => {
                let (value, rest) = after.split_at(after.find(';').unwrap_or(after.len()));
                (value.trim().to_owned(), rest)
            }
        };
        parameters.push((name.trim().to_ascii_lowercase(), value));
    }
    parameters
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedPOSTRequest, "the form is not valid multipart/form-data: {why}")
}

fn not_one_file() -> S3Error {
    s3_error!(
        IncorrectNumberOfFilesInPostRequest,
        "a form needs exactly one field named file, and that field must be the last one in the form"
    )
}

pub(super) fn late_field(name: &str) -> S3Error {
    let name = urlencoding::encode(name);
    s3_error!(InvalidArgument, "the field {name} must come before the file: make the file the last field")
}

pub(super) fn too_many_fields() -> S3Error {
    s3_error!(
        MaxPostPreDataLengthExceededError,
        "the fields of the form have more than {FIELDS_BYTES_MAX} bytes: send the content to upload in the field named file, which has no such limit"
    )
}
