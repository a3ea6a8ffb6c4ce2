//! Converts text to UTF-8. Bytes that are invalid in the named encoding are an error.

use std::io::{self, BufRead, BufReader, Cursor, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding};

use crate::error::{Error, Result};
use crate::record::BATCH_BYTES;
use crate::storage::Reader;

/// Finds an encoding by its label, or by a name that Python or Java uses for it.
pub(crate) fn find(label: &str) -> Result<&'static Encoding> {
    let lower = label.to_ascii_lowercase().replace('_', "-");
    let usual = match lower.as_str() {
        "utf16" => "utf-16",
        "utf-8-sig" => "utf-8",
        "cp932" => "shift_jis",
        "macroman" | "mac-roman" => "macintosh",
        other => other,
    };
    let labels = [label, usual, &usual.replace('-', "")];
    labels.iter().find_map(|it| Encoding::for_label_no_replacement(it.as_bytes())).ok_or_else(
        || {
            Error::Invalid(format!(
                "the encoding `{label}` is unknown; examples are utf-16, windows-1252 and shift_jis"
            ))
        },
    )
}

pub(super) struct Converted {
    file: BufReader<Reader>,
    /// `None` after the end of the file.
    decoder: Option<Decoder>,
    offset: u64,
    text: Cursor<Vec<u8>>,
}

impl Converted {
    /// A byte order mark takes precedence over `encoding`.
    pub(super) fn new(file: Reader, encoding: &'static Encoding) -> Self {
        let file = BufReader::with_capacity(BATCH_BYTES, file);
        Self { file, decoder: Some(encoding.new_decoder()), offset: 0, text: Cursor::default() }
    }

    /// Converts the next piece. Returns `false` at the end of the file.
    fn convert(&mut self) -> io::Result<bool> {
        let Some(decoder) = &mut self.decoder else { return Ok(false) };
        let bytes = self.file.fill_buf()?;
        let mut text = vec![0; BATCH_BYTES];
        let is_last = bytes.is_empty();
        let (result, read, written) =
            decoder.decode_to_utf8_without_replacement(bytes, &mut text, is_last);
        self.file.consume(read);
        self.offset += read as u64;
        if let DecoderResult::Malformed(..) = result {
            let cause =
                format!("it is not valid {} near byte {}", decoder.encoding().name(), self.offset);
            return Err(io::Error::new(ErrorKind::InvalidData, cause));
        }
        if is_last {
            self.decoder = None;
        }
        text.truncate(written);
        self.text = Cursor::new(text);
        Ok(true)
    }
}

impl Read for Converted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty() && self.convert()? {}
        self.text.read(buffer)
    }
}
