//! Lets jobs access the cluster's file system and the local disk through a single interface.

use std::io::{self, Write};
use std::ops::Range;

use quorate_client::files::{self, Create, Delete, Files, RecordReader, Status, Writer};
use quorate_mapreduce::Error;
use quorate_mapreduce::plan::Request;
use quorate_mapreduce::storage::{Entry, LOCAL, LocalDisk, NewFile, Reader, Records, Storage};
use quorate_mapreduce::task::Host;

use super::interrupt;

/// How to interpret a path that has no URI scheme.
#[derive(Clone, Copy)]
pub(crate) enum Plain {
    Local,
    Cluster,
    /// The path is local if it starts with `./` or `../`.
    ByPrefix,
}

pub(crate) struct Places(pub(crate) Files);

impl Places {
    /// Returns the environment for tasks that run in this process. These tasks log to stderr.
    pub(super) fn host(&self) -> Host<'_> {
        Host { storage: self, log: &|line| drop(io::stderr().write_all(&[line, b"\n"].concat())) }
    }

    /// Converts all paths in a request to absolute paths.
    pub(crate) fn resolve(
        &self,
        request: &mut Request,
        data: Plain,
        side_files: Plain,
    ) -> Result<(), Error> {
        let data = request
            .inputs
            .iter_mut()
            .chain([&mut request.job.output.path])
            .map(|path| (path, data));
        for (path, plain) in
            data.chain(request.job.files.iter_mut().map(|file| (&mut file.path, side_files)))
        {
            *path = self.absolute(path, plain)?;
        }
        Ok(())
    }

    fn absolute(&self, path: &str, plain: Plain) -> Result<String, Error> {
        let invalid = |cause: &str| Error::Invalid(format!("the path `{path}` {cause}"));
        let local = match (path.split_once(':'), plain) {
            _ if path.is_empty() => return Err(invalid("is empty")),
            (Some(("file", rest)), _) => Some(rest),
            (Some(("hdfs" | "webhdfs" | "swebhdfs", _)), _) => None,
            (Some((_, rest)), _) if rest.starts_with("//") => {
                return Err(invalid("has a scheme other than hdfs: or file:"));
            }
            (_, Plain::Local) => Some(path),
            (_, Plain::ByPrefix) => {
                matches!(path.split('/').next(), Some("." | "..")).then_some(path)
            }
            (_, Plain::Cluster) => None,
        };
        let Some(local) = local else {
            return self.0.resolve(path).map_err(|error| Error::Invalid(error.to_string()));
        };
        let local =
            std::path::absolute(local).map_err(|error| invalid(&format!("is invalid: {error}")))?;
        Ok(format!("{LOCAL}{}", files::resolve(&local.to_string_lossy(), "")))
    }
}

fn is_local(path: &str) -> bool {
    path.starts_with(LOCAL)
}

fn entry(status: Status) -> Entry {
    Entry {
        path: status.path,
        is_folder: status.is_directory,
        length: status.length,
        id: status.id,
    }
}

fn entries(found: files::Result<Vec<Status>>) -> io::Result<Vec<Entry>> {
    Ok(found?.into_iter().map(entry).collect())
}

impl Storage for Places {
    fn find(&self, path: &str) -> io::Result<Option<Entry>> {
        if is_local(path) { LocalDisk.find(path) } else { Ok(self.0.find(path)?.map(entry)) }
    }

    fn list(&self, folder: &str) -> io::Result<Vec<Entry>> {
        if is_local(folder) { LocalDisk.list(folder) } else { entries(self.0.list(folder)) }
    }

    fn open(&self, path: &str, range: Range<u64>) -> io::Result<Reader> {
        interrupt::check()?;
        if is_local(path) {
            LocalDisk.open(path, range)
        } else {
            Ok(Box::new(self.0.open_split(path, range)?))
        }
    }

    fn create(&self, path: &str, replication: Option<u16>) -> io::Result<Box<dyn NewFile>> {
        interrupt::check()?;
        if is_local(path) {
            return LocalDisk.create(path, replication);
        }
        Ok(Box::new(Upload(self.0.create(path, Create { replication, ..Create::OVERWRITE }))))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if is_local(from) { LocalDisk.rename(from, to) } else { Ok(self.0.rename(from, to)?) }
    }

    fn delete(&self, folder: &str) -> io::Result<()> {
        if is_local(folder) {
            LocalDisk.delete(folder)
        } else {
            Ok(self.0.delete(folder, Delete::FOR_GOOD).map(drop)?)
        }
    }

    fn glob(&self, pattern: &str) -> io::Result<Vec<Entry>> {
        if is_local(pattern) { LocalDisk.glob(pattern) } else { entries(self.0.glob(pattern)) }
    }

    fn chunks(&self, path: &str) -> io::Result<Vec<(u64, Vec<u64>)>> {
        let blocks = if is_local(path) { Vec::new() } else { self.0.blocks(path)? };
        Ok(blocks.into_iter().map(|block| (block.offset, block.nodes)).collect())
    }

    fn records(&self, file: Reader, range: Range<u64>) -> io::Result<Records> {
        Ok(Box::new(RecordReader::new(file, range).map(|record| Ok(record?.data))))
    }
}

struct Upload(Writer);

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        interrupt::check()?;
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl NewFile for Upload {
    fn finish(self: Box<Self>) -> io::Result<()> {
        Ok(self.0.finish().map(drop)?)
    }
}
