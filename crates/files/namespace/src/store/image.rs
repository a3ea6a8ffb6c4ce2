//! Serializes the tables as a stream of frames. A frame is a four-byte length followed by that many
//! bytes. Each frame holds one page, encoded as the table number followed by length-prefixed keys
//! and values.

use std::io::Read;
use std::sync::Arc;

use quorate_contracts::{BadSnapshot, Encoding, Malformed, WireReader, WireWriter};

use super::Store;
use super::page::Page;
use crate::codec::Ordered;

/// The maximum frame size, which is far larger than any valid page.
const FRAME_BYTES_MAX: u32 = 16 << 20;

/// A point-in-time view of the store's pages. Pages are copy-on-write, so later changes do not
/// affect the view.
#[derive(Clone, Default, Debug)]
pub(crate) struct Image {
    pages: std::vec::IntoIter<(usize, Arc<Page>)>,
}

impl Image {
    /// Writes and releases the next page. Returns false if none is left.
    pub(crate) fn write_page(&mut self, out: &mut Vec<u8>) -> bool {
        let Some((table, page)) = self.pages.next() else { return false };
        write_frame(out, |out| {
            Ordered::write_count(table, out);
            page.rows(0)
                .flat_map(<[_; 2]>::from)
                .for_each(|bytes| Ordered::write_bytes(bytes, out));
        });
        true
    }
}

impl Store {
    pub(crate) fn image(&self) -> Image {
        let tables = self.tables.iter().enumerate();
        let pages =
            tables.flat_map(|(at, table)| table.pages().map(move |page| (at, page.clone())));
        Image { pages: pages.collect::<Vec<_>>().into_iter() }
    }

    pub(crate) fn load_page(&mut self, frame: &[u8]) -> Result<(), Malformed> {
        let mut frame = WireReader::from_slice(frame);
        let table = self
            .tables
            .get_mut(Ordered::read_count(&mut frame)?)
            .ok_or(Malformed("unknown table"))?;
        let mut page = Page::default();
        while !frame.is_empty() {
            let (key, value) = (Ordered::read_bytes(&mut frame)?, Ordered::read_bytes(&mut frame)?);
            u16::try_from(key.len()).map_err(|_| Malformed("a key is too long"))?;
            page.insert(page.len(), (key, value));
        }
        page.shrink();
        table.push(page).then_some(()).ok_or(Malformed("keys are out of order"))
    }
}

pub(crate) fn write_frame(out: &mut Vec<u8>, content: impl FnOnce(&mut WireWriter)) {
    let start = out.len() + 4;
    out.resize(start, 0);
    WireWriter::append(out, content);
    let length = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
}

pub(crate) fn read_frame(reader: &mut dyn Read) -> Result<Vec<u8>, BadSnapshot> {
    let mut length = [0; 4];
    reader.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if length > FRAME_BYTES_MAX {
        return Err(BadSnapshot::Malformed("a frame is too long"));
    }
    let mut frame = vec![0; length as usize];
    reader.read_exact(&mut frame)?;
    Ok(frame)
}
