//! The format of a captured guest: version, module hash, kernel, globals, stack, and the pages of memory that are not
//! all zero. It contains no native addresses. Between two programs, a state holds only the kernel.

use bytes::{BufMut, Bytes};
use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};
use quorate_guests::Abi;
use quorate_kernel::Kernel;
use rustix::mm::{Advice, madvise};

const VERSION: u8 = 1;
/// The first byte of a state from which the module starts at its entry point.
const ONLY_KERNEL: u8 = 2;

pub(crate) fn encode_kernel(kernel: &Kernel, mut out: Vec<u8>) -> Bytes {
    out.push(ONLY_KERNEL);
    kernel.append_to(&mut out);
    out.into()
}

/// Returns `None` if the state also holds an instance.
pub(crate) fn decode_kernel(state: &[u8]) -> Result<Option<Kernel>, Malformed> {
    state.strip_prefix(&[ONLY_KERNEL]).map(Kernel::from_slice).transpose()
}

/// Reads the first field of the kernel.
pub(crate) fn abi_of(state: &[u8]) -> Result<Abi, Malformed> {
    let input = &mut WireReader::from_slice(state);
    if input.u8()? != ONLY_KERNEL {
        input.u64()?;
    }
    input.get()
}

pub(crate) const PAGE_BYTES: usize = 64 << 10;
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// The state of an unwound instance.
pub(crate) struct Image<'a> {
    pub(crate) layout: u64,
    pub(crate) globals: Vec<[u8; 16]>,
    pub(crate) stack: &'a [u8],
    pub(crate) pages: Vec<Option<&'a [u8]>>,
}

impl<'a> Image<'a> {
    pub(crate) fn encode(&self, kernel: &Kernel, mut out: Vec<u8>) -> Bytes {
        out.push(VERSION);
        reserve(
            &mut out,
            kernel.file_bytes() as usize + self.pages.len() * PAGE_BYTES + HUGE_PAGE_BYTES,
        );
        WireWriter::append(&mut out, |out| {
            out.u64(self.layout);
            out.put(kernel);
            out.put(&self.globals);
        });
        out.put_u32(self.pages.len() as u32);
        for part in self.pages.iter().map(|page| page.unwrap_or_default()).chain([self.stack]) {
            out.put_u32(part.len() as u32);
            out.extend_from_slice(part);
        }
        out.into()
    }

    pub(crate) fn decode(state: &'a [u8]) -> Result<(Kernel, Self), Malformed> {
        let input = &mut WireReader::from_slice(state);
        if input.u8()? != VERSION {
            return Err(Malformed("it comes from another version of quorate-guest"));
        }
        let layout = input.u64()?;
        let kernel = Kernel::decode(input)?;
        let globals = input.get()?;
        let pages = (0..input.count(4)?).map(|_| match input.bytes()? {
            [] => Ok(None),
            page if page.len() == PAGE_BYTES => Ok(Some(page)),
            _ => Err(Malformed("a page has the wrong size")),
        });
        let pages = pages.collect::<Result<_, _>>()?;
        Ok((kernel, Self { layout, globals, pages, stack: input.bytes()? }))
    }
}

pub(crate) fn is_zero(page: &[u8]) -> bool {
    page.chunks(4096).all(|part| part == [0; 4096])
}

/// Asks for huge pages, because page faults on small pages would dominate the pause.
#[expect(unsafe_code)]
fn reserve(buffer: &mut Vec<u8>, bytes: usize) {
    buffer.reserve(bytes + HUGE_PAGE_BYTES);
    let spare = buffer.spare_capacity_mut();
    let start = spare.as_ptr().align_offset(HUGE_PAGE_BYTES);
    let aligned = &mut spare[start..][..bytes - bytes % HUGE_PAGE_BYTES];
    // SAFETY: the range lies within the buffer, and this advice does not change its content.
    _ = unsafe { madvise(aligned.as_mut_ptr().cast(), aligned.len(), Advice::LinuxHugepage) };
}
