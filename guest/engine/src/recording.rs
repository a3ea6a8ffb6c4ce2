//! The format of a recording. It starts with a magic number and a version, followed by frames that
//! each have a length and a checksum. The frames hold the module, the start, and then batches of
//! turns. A frame that a crash has cut short is ignored.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use quorate_contracts::{Malformed, WireFormat, WireReader};
use quorate_guests::{Abi, Tree};
use quorate_kernel::{Kernel, Setup};
use quorate_machine::Turn;
use xxhash_rust::xxh3::xxh3_64;

use crate::failure::Failure;
use crate::state;

const MAGIC: &[u8] = b"QUORGREC";
/// The format version. The start holds the version of the kernel's behaviour.
const VERSION: u8 = 1;

/// Where a run begins.
#[derive(Clone, Debug)]
pub enum Start {
    /// At the module's entry point.
    Boot(Setup),
    /// At the pause in which this state was captured.
    State(Bytes),
}

impl Start {
    /// At the module's entry point, with these files.
    pub fn with_files(setup: Setup, files: &Tree) -> Result<Self, String> {
        let mut kernel = Kernel::new(setup);
        kernel.add_files(files)?;
        Ok(Self::State(state::encode_kernel(&kernel, Vec::new())))
    }

    /// The version for which the module must be compiled.
    pub fn abi(&self) -> Result<Abi, Failure> {
        match self {
            Self::Boot(setup) => Ok(setup.abi),
            Self::State(state) => Ok(state::abi_of(state)?),
        }
    }
}

/// Everything needed to replay a run.
pub struct Recording {
    /// The original module, without instrumentation.
    pub module: Bytes,
    /// Where the recording begins.
    pub start: Start,
    /// The turns that follow `start`.
    pub turns: Vec<Turn>,
}

impl Recording {
    /// Parses a recording file.
    pub fn parse(file: &Bytes) -> Result<Self, Failure> {
        let (from_state, mut rest) = match file.strip_prefix(MAGIC) {
            Some([VERSION, from_state, rest @ ..]) => (*from_state == 1, file.slice_ref(rest)),
            Some([_, _, ..]) => Err(Malformed("it comes from another version of quorate-guest"))?,
            _ => Err(Malformed("the file is not a recording"))?,
        };
        let header = next_frame(&mut rest)?.zip(next_frame(&mut rest)?);
        let (module, start) = header.ok_or(Malformed("the file ends within its header"))?;
        let start = if from_state {
            Start::State(start)
        } else {
            Start::Boot(Setup::decode(&mut WireReader::new(&start))?)
        };
        let mut turns = Vec::new();
        while let Some(batch) = next_frame(&mut rest)? {
            let mut input = WireReader::new(&batch);
            while !input.is_empty() {
                turns.push(Turn::decode(&mut input)?);
            }
        }
        Ok(Self { module, start, turns })
    }
}

fn next_frame(rest: &mut Bytes) -> Result<Option<Bytes>, Malformed> {
    let (Ok(length), Ok(checksum)) = (rest.try_get_u64(), rest.try_get_u64()) else {
        return Ok(None);
    };
    match (length <= rest.len() as u64).then(|| rest.split_to(length as usize)) {
        Some(frame) if xxh3_64(&frame) != checksum => Err(Malformed("a checksum does not match")),
        frame => Ok(frame),
    }
}

pub(crate) fn write_header(out: &mut dyn Write, module: &[u8], start: &Start) -> io::Result<()> {
    out.write_all(&[MAGIC, &[VERSION, matches!(start, Start::State(_)).into()]].concat())?;
    write_frame(out, module)?;
    match start {
        Start::State(state) => write_frame(out, state),
        Start::Boot(setup) => write_frame(out, &setup.encoded()),
    }
}

pub(crate) fn write_frame(out: &mut dyn Write, frame: &[u8]) -> io::Result<()> {
    out.write_all([frame.len() as u64, xxh3_64(frame)].map(u64::to_be_bytes).as_flattened())?;
    out.write_all(frame)
}
