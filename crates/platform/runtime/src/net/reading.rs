//! Reads from sockets with few system calls.
//!
//! A short read means that the socket is drained, so its readiness flag is cleared without a further
//! call. No wake-up is lost, because new data raises a new event. With TLS, that holds on any thread.
//!
//! rustls asks a socket for 4 KiB at a time. Here one call reads as much as the caller has room for,
//! and all of it is decrypted at once. So a connection holds no more memory than rustls alone would.

use std::cell::RefCell;
use std::io::{self, BufRead, ErrorKind, Read};

use bytes::{BufMut, BytesMut};
use rustls::ConnectionCommon;
use tokio::io::Interest;
use tokio::net::TcpStream;

/// The size of rustls's own reads.
const SMALL_READ_BYTES: usize = 4 << 10;
const CIPHERTEXT_BYTES_MAX: usize = 64 << 10;

thread_local! {
    static CIPHERTEXT: RefCell<Box<[u8]>> = RefCell::new(vec![0; CIPHERTEXT_BYTES_MAX].into());
}

/// Reads into the buffer's spare capacity. Call it only on the thread that handles the socket's events.
pub(super) fn read_plain(socket: &TcpStream, buffer: &mut BytesMut) -> io::Result<usize> {
    let room = buffer.capacity() - buffer.len();
    socket.try_read_buf(buffer).inspect(|&count| note_read(socket, count, room))
}

/// Reads and decrypts. Returns 0 at the end of the stream, and fails with `WouldBlock` if no whole
/// record has arrived.
pub(super) fn read_tls<Side>(
    socket: &TcpStream,
    tls: &mut ConnectionCommon<Side>,
    out: &mut dyn BufMut,
) -> io::Result<usize> {
    loop {
        match take_plaintext(tls, out) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            read => return read,
        }
        if out.remaining_mut() <= SMALL_READ_BYTES {
            if decrypt(tls, &mut Reader(socket))? == 0 {
                return Ok(0);
            }
        } else if let Some(count) =
            CIPHERTEXT.with_borrow_mut(|it| read_many(socket, tls, it, out))?
        {
            return Ok(count);
        }
    }
}

/// Reads from the socket once, and decrypts all complete records. Returns `None` if no record is complete
/// yet.
///
/// rustls accepts no input while it buffers more than one record's plaintext. That cannot happen here. The
/// read is no larger than `out`, so any plaintext left over is smaller than the record that was incomplete
/// before this call.
fn read_many<Side>(
    socket: &TcpStream,
    tls: &mut ConnectionCommon<Side>,
    ciphertext: &mut [u8],
    out: &mut dyn BufMut,
) -> io::Result<Option<usize>> {
    let wanted = out.remaining_mut().min(ciphertext.len());
    let received = Reader(socket).read(&mut ciphertext[..wanted])?;
    if received == 0 {
        return Ok(Some(0));
    }
    let mut unread = &ciphertext[..received];
    let mut count = 0;
    while !unread.is_empty() && decrypt(tls, &mut unread)? > 0 {
        count += take_plaintext(tls, out).unwrap_or(0);
    }
    Ok((count > 0).then_some(count))
}

/// Returns how many bytes rustls has taken. That is 0 once the peer has closed the connection.
fn decrypt<Side>(tls: &mut ConnectionCommon<Side>, input: &mut dyn Read) -> io::Result<usize> {
    let count = tls.read_tls(input)?;
    tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
    Ok(count)
}

fn take_plaintext<Side>(
    tls: &mut ConnectionCommon<Side>,
    out: &mut dyn BufMut,
) -> io::Result<usize> {
    let mut reader = tls.reader();
    let mut total = 0;
    loop {
        let record = match reader.fill_buf() {
            Err(_) if total > 0 => return Ok(total),
            record => record?,
        };
        let count = record.len().min(out.remaining_mut());
        if count == 0 {
            return Ok(total);
        }
        out.put_slice(&record[..count]);
        reader.consume(count);
        total += count;
    }
}

fn note_read(socket: &TcpStream, count: usize, room: usize) {
    if (1..room).contains(&count) {
        _ = socket.try_io(Interest::READABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
    }
}

struct Reader<'a>(&'a TcpStream);

impl Read for Reader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = 0;
        // Returning `WouldBlock` after a short read makes Tokio clear the readiness flag. Tokio keeps the
        // flag if a new event has arrived since this call began, so no wake-up is lost.
        let read = self.0.try_io(Interest::READABLE, || {
            count = rustix::io::read(self.0, &mut *buffer)?;
            if (1..buffer.len()).contains(&count) {
                Err(ErrorKind::WouldBlock.into())
            } else {
                Ok(())
            }
        });
        if count > 0 { Ok(count) } else { read.map(|()| 0) }
    }
}
