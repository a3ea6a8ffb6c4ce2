//! Recognises files that are not text by their first bytes, and says what to do with them.

use crate::compression::Codec;

/// How much of a file's start is examined.
pub(crate) const HEAD_BYTES: usize = 8 << 10;

const TABLE: &str = "export it as CSV or JSON lines";
const UNPACK: &str = "unpack it, and use its files as the input";
const RECOMPRESS: &str = "unpack it, or compress it with gzip, bzip2, zstd, LZ4 or Snappy";
const DOCUMENT: &str = "save it as CSV or plain text";
const LEAVE_OUT: &str = "leave it out of the input";

/// The offset and bytes of each signature, the format's name, and the advice.
const SIGNATURES: [(usize, &[u8], &str, &str); 23] = [
    (0, b"PAR1", "a Parquet file", TABLE),
    (0, b"PARE", "an encrypted Parquet file", TABLE),
    (0, b"Obj\x01", "an Avro file", TABLE),
    (0, b"ORC", "an ORC file", TABLE),
    (0, b"SEQ\x06", "a Hadoop SequenceFile", TABLE),
    (0, b"RCF\x01", "a Hive RCFile", TABLE),
    (0, b"ARROW1\0", "an Arrow file", TABLE),
    (0, b"SQLite format 3\0", "an SQLite database", TABLE),
    (0, b"\x89HDF", "an HDF5 file", TABLE),
    (0, b"\x93NUMPY", "a NumPy array", TABLE),
    (257, b"ustar", "a tar archive", UNPACK),
    (
        0,
        b"PK\x03\x04",
        "a zip archive or an Office document",
        "unpack it, or save it as CSV or plain text",
    ),
    (0, b"PK\x05\x06", "an empty zip archive", LEAVE_OUT),
    (0, b"7z\xbc\xaf", "a 7z archive", UNPACK),
    (0, b"Rar!\x1a", "a RAR archive", UNPACK),
    (0, b"\xfd7zXZ", "compressed with xz", RECOMPRESS),
    (0, b"\x5d\0\0", "compressed with LZMA", RECOMPRESS),
    (0, b"\x89LZO", "compressed with LZO", RECOMPRESS),
    (0, b"\x1f\x9d", "compressed with compress(1)", RECOMPRESS),
    (0, b"\xd0\xcf\x11\xe0", "an Office document", DOCUMENT),
    (0, b"%PDF-", "a PDF document", DOCUMENT),
    (0, b"\x89PNG", "a PNG image", LEAVE_OUT),
    (0, b"\xff\xd8\xff", "a JPEG image", LEAVE_OUT),
];

/// Describes a known binary format, in words that follow the file's name.
pub(crate) fn binary_format(head: &[u8]) -> Option<String> {
    // A text may start with the word ORC, so a printable signature needs further evidence.
    let is_text = !head.iter().any(|byte| matches!(byte, 0..=8 | 0x0e..=0x1a)) && is_utf8(head);
    if is_text {
        return None;
    }
    let has = |at: usize, magic: &[u8]| head.get(at..).is_some_and(|rest| rest.starts_with(magic));
    // The word may also start a text in Latin-1, or a table whose separator is ^A.
    let is_word = |magic: &[u8]| magic.iter().all(u8::is_ascii_alphanumeric) && !head.contains(&0);
    let found = SIGNATURES.iter().find(|(at, magic, ..)| has(*at, magic) && !is_word(magic));
    if let Some((.., name, advice)) = found {
        return Some(format!("is {name}: {advice}"));
    }
    if has(0, b"\xf5\x01") {
        return Some("holds framed records: use `--format records`".into());
    }
    let codec = Codec::of_content(head)?;
    Some(format!("is compressed with {}: add {} to its name", codec.name(), codec.suffix()))
}

/// Describes data that is not text in UTF-8 or in a similar encoding.
pub(super) fn other_data(head: &[u8]) -> Option<String> {
    let wide = |label: &str| {
        format!(
            "is {} text: convert it to UTF-8, or pass `--encoding {label}` to `quorate mr run`",
            label.to_uppercase()
        )
    };
    let zeros = |offset| head.iter().skip(offset).step_by(2).filter(|byte| **byte == 0).count();
    let is_wide = |high: usize, low: usize| high >= 2 && 10 * high > head.len() && high > 10 * low;
    Some(match head {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => "is UTF-32 text: convert it to UTF-8".into(),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => wide("utf-16"),
        _ if is_wide(zeros(1), zeros(0)) => wide("utf-16le"),
        _ if is_wide(zeros(0), zeros(1)) => wide("utf-16be"),
        _ if is_noise(head) => {
            "is binary data of an unknown format: convert it to text, or name its `--encoding` if it is text".into()
        }
        _ => return None,
    })
}

/// Whether the bytes hold many different control characters. A log with a run of zeros or with
/// colours does not, and neither does a table of Hive.
fn is_noise(head: &[u8]) -> bool {
    let controls = head.iter().filter(|byte| matches!(byte, 0..=6 | 0x0e..=0x1a));
    let (count, kinds) =
        controls.fold((0, 0_u32), |(count, kinds), byte| (count + 1, kinds | 1 << byte));
    kinds.count_ones() >= 4 && 50 * count > head.len() && !is_utf8(head)
}

/// Accepts a last character that is cut off.
fn is_utf8(head: &[u8]) -> bool {
    str::from_utf8(head).err().is_none_or(|error| error.error_len().is_none())
}
