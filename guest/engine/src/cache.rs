//! Caches machine code on disk, so that a new backup starts without compiling. A file holds a
//! checksum and the code.

use std::fs::{self, DirBuilder, File};
use std::hash::Hash;
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, FileExt};
use std::path::Path;
use std::time::SystemTime;

use sha2::{Digest, Sha256};
use wasmtime::{Engine, Module};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

const FILES_MAX: usize = 64;
const EXTENSION: &str = "cwasm";

/// Loads a module from the cache, or compiles it. Cache errors are ignored, because they only cause
/// a recompilation.
pub(crate) fn compile(
    engine: &Engine,
    wasm: &[u8],
    directory: Option<&Path>,
) -> wasmtime::Result<Module> {
    let file = directory.and_then(|directory| lock_entry(engine, wasm, directory).ok());
    if let Some(module) = file.as_ref().and_then(|file| load(engine, file)) {
        return Ok(module);
    }
    let module = Module::from_binary(engine, wasm)?;
    if let Some((file, directory)) = file.zip(directory) {
        _ = store(&file, &module.serialize()?).and_then(|()| evict(directory));
    }
    Ok(module)
}

/// Locks a cache entry. Blocks while another process is compiling the same module.
fn lock_entry(engine: &Engine, wasm: &[u8], directory: &Path) -> io::Result<File> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut settings = Xxh3::new();
    engine.precompile_compatibility_hash().hash(&mut settings);
    let name = format!("{:x}-{:016x}.{EXTENSION}", Sha256::digest(wasm), settings.digest());
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(directory.join(name))?;
    file.lock()?;
    file.set_modified(SystemTime::now())?;
    Ok(file)
}

#[expect(unsafe_code)]
fn load(engine: &Engine, mut file: &File) -> Option<Module> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).ok()?;
    let (_, code) =
        bytes.split_first_chunk().filter(|(sum, code)| **sum == xxh3_64(code).to_le_bytes())?;
    // SAFETY: the bytes must come from `Module::serialize`. The directory is private to this user and out of a guest's
    // reach, and the checksum rules out a torn write.
    unsafe { Module::deserialize(engine, code) }.ok()
}

fn store(file: &File, code: &[u8]) -> io::Result<()> {
    file.set_len(0)?;
    file.write_all_at(&xxh3_64(code).to_le_bytes(), 0)?;
    file.write_all_at(code, 8)
}

/// Removes the least recently used files.
fn evict(directory: &Path) -> io::Result<()> {
    let paths = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    let mut paths: Vec<_> =
        paths.filter(|path| path.extension() == Some(EXTENSION.as_ref())).collect();
    paths.sort_by_cached_key(|path| path.metadata().and_then(|file| file.modified()).ok());
    paths.iter().rev().skip(FILES_MAX).try_for_each(fs::remove_file)
}
