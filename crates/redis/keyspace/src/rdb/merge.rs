//! Writes several keyspaces with different keys, such as shards, as one RDB file.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, Write};

use super::export::{Export, header, version_for};
use super::file::END;
use super::output::Output;
use super::{CHECKSUM, LIBRARY, VERSION_WRITTEN};
use crate::Keyspace;

/// An unfinished file. It needs only one keyspace at a time.
pub struct Merge<F> {
    file: F,
    version: u16,
    /// The code of each library, by name.
    libraries: BTreeMap<String, Vec<u8>>,
}

impl<F: Read + Write + Seek> Merge<F> {
    /// Begins to write an empty file.
    pub fn new(mut file: F) -> io::Result<Self> {
        file.write_all(&header(VERSION_WRITTEN))?;
        Ok(Self { file, version: VERSION_WRITTEN, libraries: BTreeMap::new() })
    }

    /// Adds a keyspace. Returns the names of its libraries that are left out, because an earlier
    /// keyspace has other code under that name.
    pub fn add(&mut self, keyspace: &Keyspace) -> io::Result<Vec<String>> {
        self.version = self.version.max(version_for(keyspace));
        let mut out = Output::new(usize::MAX);
        let mut conflicts = Vec::new();
        for library in keyspace.scripts.libraries.iter() {
            let code = &library.script.text;
            let first = self.libraries.entry(library.name.clone()).or_insert_with(|| {
                out.byte(LIBRARY).string(code);
                code.clone()
            });
            conflicts.extend((first != code).then(|| library.name.clone()));
        }
        self.file.write_all(&out.bytes)?;
        Export::keys_of(keyspace).try_for_each(|slice| self.file.write_all(&slice))?;
        Ok(conflicts)
    }

    /// Whether hash fields have deadlines, which only Redis 7.4 and later can load.
    pub fn has_field_deadlines(&self) -> bool {
        self.version > VERSION_WRITTEN
    }

    /// A library that registers its functions under Valkey's name of the API, which Redis lacks.
    pub fn library_of_valkey(&self) -> Option<&str> {
        let is_valkeys = |code: &[u8]| {
            let code = String::from_utf8_lossy(code);
            code.contains("server.register_function") && !code.contains("redis.register_function")
        };
        self.libraries.iter().find(|(_, code)| is_valkeys(code)).map(|(name, _)| name.as_str())
    }

    /// Ends the file. The version is known only here, so the checksum needs a pass over the file.
    pub fn finish(mut self) -> io::Result<F> {
        self.file.write_all(&[END])?;
        self.file.rewind()?;
        self.file.write_all(&header(self.version))?;
        self.file.rewind()?;
        let mut checksum = CHECKSUM.digest();
        let mut buffer = vec![0; 1 << 18];
        while let length @ 1.. = self.file.read(&mut buffer)? {
            checksum.update(&buffer[..length]);
        }
        self.file.write_all(&checksum.finalize().to_le_bytes())?;
        Ok(self.file)
    }
}
