//! The formats of a checkpoint and of the log. Both consist of frames: a length, the checksum of the
//! content, the checksum of those two, and the content.
//!
//! A checkpoint is a magic number with a version, a frame with its head, and a frame with the state. A
//! segment of the log has a frame for each batch, and then zeros. A frame is written only after the one
//! before it is synced, so only the last can be torn. A torn frame has zeros in the parts that were not
//! written, which distinguishes it from a garbled sector.

use std::io;

use bytes::Bytes;
use quorate_contracts::WireFormat;
use quorate_replication::{Batch, Checkpoint};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The version also covers the log.
const MAGIC: &[u8] = b"QUORGCHK\x01";
const HEADER_BYTES: usize = 24;

pub(super) fn damaged(cause: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.to_string())
}

/// The header includes the frame's offset in its checksum, so that a frame within a client's data is
/// not mistaken for one of the log.
fn header(length: u64, checksum: u64, at: usize) -> Vec<u8> {
    let fields = [length, checksum].map(u64::to_be_bytes);
    [fields.as_flattened(), &xxh3_64_with_seed(fields.as_flattened(), at as u64).to_be_bytes()]
        .concat()
}

pub(super) fn frame(content: &[u8], at: usize) -> Vec<u8> {
    [&header(content.len() as u64, xxh3_64(content), at), content].concat()
}

/// Returns the length and the checksum of the content, if there is a valid header at this offset.
fn read_header(file: &[u8], at: usize) -> Option<(usize, u64)> {
    let found = file.get(at..)?.get(..HEADER_BYTES)?;
    let [length, checksum] = [0, 1].map(|field| u64::from_be_bytes(found.as_chunks().0[field]));
    (length > 0 && found == header(length, checksum, at)).then_some((length as usize, checksum))
}

/// Reads the frame at an offset, and advances the offset.
fn read_frame<'a>(file: &'a [u8], at: &mut usize) -> Option<&'a [u8]> {
    let (length, checksum) = read_header(file, *at)?;
    let content = file[*at + HEADER_BYTES..].get(..length)?;
    (xxh3_64(content) == checksum).then(|| {
        *at += HEADER_BYTES + content.len();
        content
    })
}

/// Whether the log can end at this offset, with nothing or with a torn frame.
fn is_end(file: &[u8], at: usize) -> bool {
    match read_header(file, at) {
        Some((length, _)) => {
            file.iter().skip(at + HEADER_BYTES).skip(length).all(|byte| *byte == 0)
        }
        None => {
            may_be_torn_header(file, at)
                && !(at..file.len()).any(|mut later| read_frame(file, &mut later).is_some())
        }
    }
}

/// Whether an invalid header could be the result of a torn write, which left out its end or its start.
fn may_be_torn_header(file: &[u8], at: usize) -> bool {
    let Some(found) = file.get(at..at + HEADER_BYTES) else { return true };
    let [length, checksum] = [0, 1].map(|field| u64::from_be_bytes(found.as_chunks().0[field]));
    let lacks_end = length <= u64::from(u32::MAX) && found[HEADER_BYTES - 1] == 0;
    // If only the length's high bytes are missing, the header's checksum fits a longer frame.
    let mut longer = (length..length.saturating_add(file.len() as u64)).step_by(256);
    lacks_end || length == 0 || longer.any(|length| header(length, checksum, at)[8..] == found[8..])
}

/// Returns the parts of the file, without copying the state.
pub(crate) fn encode_checkpoint(checkpoint: &Checkpoint) -> [Bytes; 2] {
    let mut head = [MAGIC, &frame(&checkpoint.encoded(), MAGIC.len())].concat();
    let state = &checkpoint.state;
    head.extend(header(state.len() as u64, xxh3_64(state), head.len()));
    [head.into(), state.clone()]
}

pub(crate) fn decode_checkpoint(file: &Bytes) -> io::Result<Checkpoint> {
    let (head, mut at) = decode_head(file)?;
    let state = read_frame(file, &mut at).ok_or(damaged("the checkpoint is damaged"))?;
    Ok(Checkpoint::with_state(head, file.slice_ref(state)))
}

/// Reads a checkpoint without its state.
pub(super) fn read_head(mut file: impl io::Read) -> io::Result<Checkpoint> {
    use io::Read;
    let mut bytes = Vec::new();
    file.by_ref().take((MAGIC.len() + HEADER_BYTES) as u64).read_to_end(&mut bytes)?;
    let length = bytes.get(MAGIC.len()..).and_then(<[u8]>::first_chunk).copied();
    file.take(length.map_or(0, u64::from_be_bytes)).read_to_end(&mut bytes)?;
    Ok(decode_head(&bytes)?.0)
}

fn decode_head(file: &[u8]) -> io::Result<(Checkpoint, usize)> {
    let mut at = MAGIC.len();
    let head = if file.starts_with(MAGIC) { read_frame(file, &mut at) } else { None };
    let head = head.ok_or(damaged("the checkpoint is damaged, or comes from a newer version"))?;
    Ok((Checkpoint::from_slice(head).map_err(damaged)?, at))
}

pub(super) fn decode_segment(file: &Bytes) -> io::Result<Vec<Batch>> {
    let mut at = 0;
    let mut batches = Vec::new();
    while let Some(content) = read_frame(file, &mut at) {
        batches.push(Batch::from_bytes(&file.slice_ref(content)).map_err(damaged)?);
    }
    if !is_end(file, at) {
        return Err(damaged(format!("the log is damaged at byte {at}")));
    }
    Ok(batches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_stays_readable() {
        let checkpoint = Bytes::from_static(include_bytes!("../../formats/1/checkpoint"));
        assert_eq!(
            encode_checkpoint(&decode_checkpoint(&checkpoint).unwrap()).concat(),
            checkpoint
        );
        let batches =
            decode_segment(&Bytes::from_static(include_bytes!("../../formats/1/log.0"))).unwrap();
        assert!(batches.len() > 1 && batches[0].after == 0, "{batches:?}");
    }

    #[test]
    fn a_flipped_bit_is_reported_unless_the_last_frame_could_be_torn() {
        let batches = [0, 1].map(|after| Batch { after, entries: "entry".into() });
        let first = frame(&batches[0].encoded(), 0);
        let whole = [first.clone(), frame(&batches[1].encoded(), first.len())].concat();
        for at in 0..whole.len() {
            let mut file = [&whole[..], &[0; 100]].concat();
            file[at] ^= 4;
            let expected = (at >= first.len() + HEADER_BYTES).then(|| batches[..1].to_vec());
            assert_eq!(decode_segment(&file.into()).ok(), expected, "byte {at}");
        }
    }

    /// Small frames, and then one of `bytes` bytes. Returns the file and the offset of that frame.
    fn segment(small_frames: u64, bytes: usize) -> (Vec<u8>, usize) {
        let mut file = Vec::new();
        for after in 0..small_frames {
            file.extend(frame(&Batch { after, entries: "entry".into() }.encoded(), file.len()));
        }
        let at = file.len();
        let last = Batch { after: small_frames, entries: vec![7; bytes].into() };
        file.extend(frame(&last.encoded(), at));
        file.resize(8 << 10, 0);
        (file, at)
    }

    #[test]
    fn a_last_frame_is_dropped_wherever_it_is_torn() {
        let (whole, at) = segment(3, 300);
        let end = whole.iter().rposition(|byte| *byte != 0).unwrap() + 1;
        for cut in at..end {
            for missing in [at..cut, cut..end] {
                let mut file = whole.clone();
                file[missing.clone()].fill(0);
                let kept = 3 + usize::from(file == whole);
                let found = decode_segment(&file.into()).map(|batches| batches.len());
                assert_eq!(found.ok(), Some(kept), "without {missing:?}");
            }
        }
    }

    #[test]
    fn a_garbled_last_block_is_reported_wherever_it_begins() {
        let (whole, at) = segment(3, 10);
        for start in 0..at + HEADER_BYTES {
            let mut file = whole.clone();
            file[start..][..4096].fill(0xa5);
            assert!(decode_segment(&file.into()).is_err(), "from byte {start}");
        }
    }

    #[test]
    fn any_damage_to_a_checkpoint_is_reported() {
        let checkpoint = Checkpoint::default().with_state("state".into());
        let whole = encode_checkpoint(&checkpoint).concat();
        for at in 0..whole.len() {
            let mut file = whole.clone();
            file[at] ^= 4;
            assert!(decode_checkpoint(&file.into()).is_err(), "byte {at}");
        }
        assert_eq!(decode_checkpoint(&whole.into()).unwrap(), checkpoint);
    }
}
