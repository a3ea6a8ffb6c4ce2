//! Writes JSON straight into a buffer. Replies have fixed shapes, so no tree of values is built.

/// Appends its arguments in order. String literals are copied as they are; `(values)` are encoded as JSON.
macro_rules! json {
    (@part $out:expr, $text:literal) => { $out.extend_from_slice($text.as_bytes()) };
    (@part $out:expr, ($value:expr)) => { $crate::webhdfs::json::Json::write(&$value, $out) };
    ($out:expr => $($part:tt)+) => {{ $(json!(@part $out, $part);)+ }};
}

/// A successful response with this JSON.
macro_rules! reply {
    ($($part:tt)+) => {{
        let mut body = Vec::with_capacity(320);
        let out = &mut body;
        json!(out => $($part)+);
        Response::json(body)
    }};
}

pub(crate) use {json, reply};

pub(crate) trait Json {
    fn write(&self, out: &mut Vec<u8>);
}

macro_rules! integers {
    ($($type:ty),+) => {$(
        impl Json for $type {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(itoa::Buffer::new().format(*self).as_bytes());
            }
        }
    )+};
}
integers!(u16, u64, i64);

impl Json for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }
}

impl Json for str {
    fn write(&self, out: &mut Vec<u8>) {
        out.push(b'"');
        for byte in self.bytes() {
            match byte {
                b'"' | b'\\' => out.extend([b'\\', byte]),
                b'\n' => out.extend(b"\\n"),
                ..b' ' => out.extend(format!("\\u{byte:04x}").bytes()),
                _ => out.push(byte),
            }
        }
        out.push(b'"');
    }
}

impl Json for String {
    fn write(&self, out: &mut Vec<u8>) {
        self.as_str().write(out);
    }
}

impl<T: Json + ?Sized> Json for &T {
    fn write(&self, out: &mut Vec<u8>) {
        T::write(self, out);
    }
}

impl<T: Json> Json for Option<T> {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Some(value) => value.write(out),
            None => out.extend(b"null"),
        }
    }
}

/// Writes comma-separated items without enclosing brackets.
pub(crate) struct Each<I>(pub(crate) I);

impl<I: Iterator<Item: Json> + Clone> Json for Each<I> {
    fn write(&self, out: &mut Vec<u8>) {
        for (index, item) in self.0.clone().enumerate() {
            out.extend((index > 0).then_some(b','));
            item.write(out);
        }
    }
}
