//! Terminates TLS for a guest's clients. The session lives in the edge, so it survives a failover.

use std::io::{self, ErrorKind, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use quorate_guests::Report;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection};

use crate::control;
use crate::stream::Stream;

/// A server certificate, which is read again when its files change.
pub struct Certificate {
    files: [PathBuf; 2],
    loaded: Option<([Option<SystemTime>; 2], Arc<ServerConfig>)>,
}

impl Certificate {
    /// Names the PEM files of the chain and of the key.
    pub fn new(chain: PathBuf, key: PathBuf) -> Self {
        Self { files: [chain, key], loaded: None }
    }

    fn read(&self) -> Result<ServerConfig, Box<dyn std::error::Error>> {
        let chain = CertificateDer::pem_file_iter(&self.files[0])?.collect::<Result<_, _>>()?;
        let key = PrivateKeyDer::from_pem_file(&self.files[1])?;
        let builder =
            ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        Ok(builder
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_single_cert(chain, key)?)
    }

    /// If the new files are unusable, the old certificate stays.
    pub(super) fn current(&mut self) -> io::Result<Arc<ServerConfig>> {
        let times = self.files.each_ref().map(|it| it.metadata().and_then(|it| it.modified()).ok());
        if let Some((_, config)) = self.loaded.as_ref().filter(|(loaded, _)| *loaded == times) {
            return Ok(config.clone());
        }
        let read = self.read().map_err(|error| {
            format!("cannot use the certificate {}: {error}", self.files[0].display())
        });
        let config = match (read, self.loaded.take()) {
            (Err(problem), Some((_, old))) => {
                control::report(&Report::Problem(problem));
                old
            }
            (read, _) => Arc::new(read.map_err(io::Error::other)?),
        };
        Ok(self.loaded.insert((times, config)).1.clone())
    }
}

pub(super) struct Session {
    tls: ServerConnection,
    /// The plaintext bytes in the stream's send buffer.
    unsent: usize,
}

impl Session {
    pub(super) fn new(config: Arc<ServerConfig>) -> io::Result<Self> {
        let mut tls = ServerConnection::new(config).map_err(io::Error::other)?;
        // The connection's window limits the output.
        tls.set_buffer_limit(None);
        Ok(Self { tls, unsent: 0 })
    }

    /// Advances the handshake, and returns whether it is complete.
    pub(super) fn advance_handshake(&mut self, stream: &mut Stream) -> io::Result<bool> {
        let received = self.receive(stream);
        stream.flush()?;
        match received? {
            Some(0) => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(!self.tls.is_handshaking()),
        }
    }

    fn receive(&mut self, stream: &mut Stream) -> io::Result<Option<usize>> {
        let count = match self.tls.read_tls(&mut Ciphertext(stream)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
            count => count?,
        };
        let processed = self.tls.process_new_packets();
        self.emit(stream);
        processed.map(|_| Some(count)).map_err(io::Error::other)
    }

    fn emit(&mut self, stream: &mut Stream) {
        while self.tls.write_tls(&mut stream.output).is_ok_and(|count| count > 0) {}
    }

    /// Like [`Stream::read`]. Call it until it returns `None`, because epoll does not see decrypted
    /// bytes. A stream that ends without `close_notify` is an error.
    pub(super) fn read<'b>(
        &mut self,
        stream: &mut Stream,
        buffer: &'b mut [u8],
    ) -> io::Result<Option<&'b [u8]>> {
        if self.tls.wants_read() {
            self.receive(stream)?;
        }
        match self.tls.reader().read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(None),
            count => Ok(Some(&buffer[..count?])),
        }
    }

    pub(super) fn write(&mut self, stream: &mut Stream, bytes: &[u8]) {
        // Without a limit, the write cannot fail.
        _ = self.tls.writer().write_all(bytes);
        self.unsent += bytes.len();
        self.emit(stream);
    }

    /// Returns a number of plaintext bytes, once all of them have been sent.
    pub(super) fn flush(&mut self, stream: &mut Stream) -> io::Result<usize> {
        stream.flush()?;
        Ok(if stream.backlog() == 0 { std::mem::take(&mut self.unsent) } else { 0 })
    }

    pub(super) fn close(&mut self, stream: &mut Stream) {
        self.tls.send_close_notify();
        self.emit(stream);
        _ = stream.flush();
    }
}

struct Ciphertext<'a>(&'a Stream);

impl Read for Ciphertext<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)?.map(<[u8]>::len).ok_or(ErrorKind::WouldBlock.into())
    }
}
