//! Converts bodies in the encoding `aws-chunked` before the library s3s reads them.
//!
//! Some clients send a whole object as one chunk, and s3s parses no chunk size of 4 GiB or more. So unsigned
//! chunks are split here as they arrive. s3s keeps a signed chunk in memory. Signed chunks can't be split, because the
//! signature covers the whole chunk. Their size is limited instead.

use bytes::{Buf, Bytes};

/// Largest signed chunk. Clients send 64 KiB to 8 MiB.
const SIGNED_BYTES_MAX: u64 = 16 << 20;
/// Maximum length of the line before a chunk. The line contains a number and a signature.
const LINE_BYTES_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct ChunkSplitter {
    state: ParserState,
}

#[derive(Debug, Default)]
enum ParserState {
    /// Reading the line before a chunk.
    #[default]
    Start,
    Line(Vec<u8>),
    /// Reading an unsigned chunk, with this many bytes left.
    Unsigned(u64),
    /// Reading the line end after an unsigned chunk, with this many bytes left.
    End(u64),
    /// Reading a signed chunk and its line end, with this many bytes left.
    Signed(u64),
    /// Reading the trailers after the last chunk.
    Trailers,
}

impl ChunkSplitter {
    /// Converts the next bytes of a body. The result continues the output of the previous call.
    pub(crate) fn split_chunks(&mut self, mut bytes: Bytes) -> Result<Vec<Bytes>, &'static str> {
        let mut converted = Vec::new();
        while !bytes.is_empty() {
            let mut take = |left: u64| {
                let count = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
                (bytes.split_to(count), left - count as u64)
            };
            self.state = match std::mem::take(&mut self.state) {
                ParserState::Start => ParserState::Line(Vec::with_capacity(128)),
                ParserState::Line(mut line) => {
                    let end = bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |end| end + 1);
                    if line.len() + end > LINE_BYTES_MAX {
                        return Err("a chunk of the aws-chunked body begins with a line that is too long");
                    }
                    line.extend_from_slice(&bytes[..end]);
                    bytes.advance(end);
                    if line.ends_with(b"\n") {
                        parse_chunk_header(line, &mut converted)?
                    } else {
                        ParserState::Line(line)
                    }
                }
                ParserState::Unsigned(left) => {
                    let (data, left) = take(left);
                    converted.extend([
                        format!("{:x}\r\n", data.len()).into(),
                        data,
                        Bytes::from_static(b"\r\n"),
                    ]);
                    if left > 0 { ParserState::Unsigned(left) } else { ParserState::End(2) }
                }
                ParserState::End(left) => {
                    let (_, left) = take(left);
                    if left > 0 { ParserState::End(left) } else { ParserState::Start }
                }
                ParserState::Signed(left) => {
                    let (data, left) = take(left);
                    converted.push(data);
                    if left > 0 { ParserState::Signed(left) } else { ParserState::Start }
                }
                ParserState::Trailers => {
                    converted.push(std::mem::take(&mut bytes));
                    ParserState::Trailers
                }
            };
        }
        Ok(converted)
    }
}

fn parse_chunk_header(line: Vec<u8>, converted: &mut Vec<Bytes>) -> Result<ParserState, &'static str> {
    const MALFORMED: &str = "the body is not aws-chunked";
    let text = std::str::from_utf8(&line).map_err(|_| MALFORMED)?.trim_end();
    let (size, is_signed) = text.split_once(';').map_or((text, false), |(size, _)| (size, true));
    let size = u64::from_str_radix(size, 16).map_err(|_| MALFORMED)?;
    if size == 0 {
        converted.push(line.into());
        return Ok(ParserState::Trailers);
    }
    if !is_signed {
        return Ok(ParserState::Unsigned(size));
    }
    if size > SIGNED_BYTES_MAX {
        return Err("a signed chunk has more than 16 MiB: send the aws-chunked body in smaller chunks");
    }
    converted.push(line.into());
    Ok(ParserState::Signed(size + 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Converts a body that arrives in pieces of this size.
    fn converted(body: &[u8], piece: usize) -> Result<Vec<u8>, &'static str> {
        let mut splitter = ChunkSplitter::default();
        let pieces = body.chunks(piece).map(|piece| splitter.split_chunks(Bytes::copy_from_slice(piece)));
        Ok(pieces.collect::<Result<Vec<_>, _>>()?.concat().concat())
    }

    /// Decodes a body of unsigned chunks. Returns the data, and the trailers after the last chunk.
    fn decoded(mut body: &[u8]) -> (Vec<u8>, Vec<u8>) {
        let mut data = Vec::new();
        loop {
            let end = body.iter().position(|byte| *byte == b'\r').unwrap();
            let size = usize::from_str_radix(std::str::from_utf8(&body[..end]).unwrap(), 16).unwrap();
            if size == 0 {
                return (data, body.to_vec());
            }
            data.extend_from_slice(&body[end + 2..][..size]);
            body = body[end + 2 + size..].strip_prefix(b"\r\n").unwrap();
        }
    }

    #[test]
    fn unsigned_chunks_are_passed_on_as_they_arrive() {
        let body = b"a\r\n0123456789\r\n3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n";
        for piece in 1..=body.len() {
            let (data, rest) = decoded(&converted(body, piece).unwrap());
            assert_eq!(data, b"0123456789abc", "pieces of {piece} bytes");
            assert_eq!(rest, b"0\r\nx-amz-checksum-crc32:AAAAAA==\r\n\r\n");
        }
        let mut splitter = ChunkSplitter::default();
        let first = splitter.split_chunks(Bytes::from_static(b"fffffffff\r\nabc")).unwrap().concat();
        assert_eq!(first, b"3\r\nabc\r\n", "the first bytes must not wait for the whole chunk of 64 GiB");
    }

    #[test]
    fn signed_chunks_pass_unchanged_up_to_a_limit() {
        let body = b"3;chunk-signature=00\r\nabc\r\n0;chunk-signature=11\r\n\r\n";
        for piece in 1..=body.len() {
            assert_eq!(converted(body, piece).unwrap(), body);
        }
        assert!(converted(b"1000001;chunk-signature=00\r\n", 99).is_err());
    }

    #[test]
    fn bodies_in_other_encodings_are_refused() {
        assert!(converted(b"plain text\r\n", 99).is_err());
        assert!(converted(&[b'1'; 2000], 99).is_err());
    }
}
