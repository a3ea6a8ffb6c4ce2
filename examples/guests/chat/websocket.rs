//! The server's side of WebSocket (RFC 6455), for messages under 64 KiB.

pub const TEXT: u8 = 1;
pub const CLOSE: u8 = 8;
pub const PING: u8 = 9;
pub const PONG: u8 = 10;

pub struct Frame {
    pub opcode: u8,
    pub is_last: bool,
    pub payload: Vec<u8>,
}

impl Frame {
    /// Removes the first frame from the input, if it is complete. An unmasked or oversized frame is
    /// treated as a close frame.
    pub fn take(input: &mut Vec<u8>) -> Option<Self> {
        let (first, length, header) = match input[..] {
            [first, short @ 0x80..0xfe, ..] => (first, usize::from(short & 0x7f), 2),
            [first, 0xfe, high, low, ..] => (first, u16::from_be_bytes([high, low]).into(), 4),
            [] | [_] | [_, 0xfe, ..] => return None,
            _ => return Some(Self { opcode: CLOSE, is_last: true, payload: Vec::new() }),
        };
        let (mask, masked) = input.get(header..header + 4 + length)?.split_at(4);
        let payload =
            masked.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask).collect();
        input.drain(..header + 4 + length);
        Some(Self { opcode: first & 0x0f, is_last: first & 0x80 != 0, payload })
    }
}

pub fn write(out: &mut Vec<u8>, opcode: u8, payload: &[u8]) {
    out.push(0x80 | opcode);
    match payload.len() {
        length @ ..126 => out.push(length as u8),
        length @ ..0x10000 => out.extend([126].into_iter().chain((length as u16).to_be_bytes())),
        length => out.extend([127].into_iter().chain((length as u64).to_be_bytes())),
    }
    out.extend(payload);
}

/// The response to an HTTP request that asks for a WebSocket.
pub fn handshake(request: &str) -> Option<String> {
    let mut headers = request.lines().filter_map(|line| line.split_once(':'));
    let (_, key) = headers.find(|(name, _)| name.eq_ignore_ascii_case("Sec-WebSocket-Key"))?;
    let proof = base64(&sha1([key.trim(), "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"].concat().into()));
    let head = "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade";
    Some(format!("{head}\r\nSec-WebSocket-Accept: {proof}\r\n\r\n"))
}

fn sha1(mut message: Vec<u8>) -> Vec<u8> {
    let bits = message.len() as u64 * 8;
    message.push(0x80);
    message.resize((message.len() + 8).next_multiple_of(64) - 8, 0);
    message.extend(bits.to_be_bytes());
    let initial = [0x67452301, 0xefcdab89, 0x98badcfe, 0x10325476, 0xc3d2e1f0];
    message.chunks(64).fold(initial, sha1_block).map(u32::to_be_bytes).concat()
}

fn sha1_block(hash: [u32; 5], block: &[u8]) -> [u32; 5] {
    let mut words: Vec<u32> =
        block.as_chunks().0.iter().map(|word| u32::from_be_bytes(*word)).collect();
    for i in 16..80 {
        words.push((words[i - 3] ^ words[i - 8] ^ words[i - 14] ^ words[i - 16]).rotate_left(1));
    }
    let mixed = words.into_iter().enumerate().fold(hash, |[a, b, c, d, e], (round, word)| {
        let (mix, constant) = match round / 20 {
            0 => (b & c | !b & d, 0x5a827999),
            1 => (b ^ c ^ d, 0x6ed9eba1),
            2 => (b & c | b & d | c & d, 0x8f1bbcdc),
            _ => (b ^ c ^ d, 0xca62c1d6),
        };
        let sum = [mix, constant, e, word].into_iter().fold(a.rotate_left(5), u32::wrapping_add);
        [sum, a, b.rotate_left(30), c, d]
    });
    std::array::from_fn(|i| hash[i].wrapping_add(mixed[i]))
}

fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let groups = bytes.chunks(3).flat_map(|group| {
        let bits: usize =
            group.iter().zip([16, 8, 0]).map(|(byte, shift)| usize::from(*byte) << shift).sum();
        (0..4).map(
            move |i| if i <= group.len() { DIGITS[bits >> (18 - 6 * i) & 63].into() } else { '=' },
        )
    });
    groups.collect()
}
