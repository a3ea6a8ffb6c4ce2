//! Formats JSON exactly like ZooKeeper's AdminServer, because scripts search for lines such as `"server_state" :
//! "leader"`.

use std::io::{self, Write};

use serde::Serialize;
use serde_json::Value;
use serde_json::ser::{Formatter, Serializer};

/// Serializes a value.
pub(super) fn text(value: &Value) -> String {
    let mut text = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut text, Layout::default());
    value.serialize(&mut serializer).expect("a value can be written to memory");
    String::from_utf8(text).expect("JSON is text")
}

/// The default layout of Jackson, ZooKeeper's JSON library: one field per line, with arrays inline.
#[derive(Default)]
struct Layout {
    /// The object nesting depth.
    depth: usize,
    /// Whether the current object has any fields.
    filled: bool,
}

impl Layout {
    fn new_line<W: Write + ?Sized>(&self, out: &mut W) -> io::Result<()> {
        write!(out, "\n{:1$}", "", 2 * self.depth)
    }
}

impl Formatter for Layout {
    fn begin_array_value<W: Write + ?Sized>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        out.write_all(if first { b" " } else { b", " })
    }

    fn end_array<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        out.write_all(b" ]")
    }

    fn begin_object<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.depth += 1;
        self.filled = false;
        out.write_all(b"{")
    }

    fn begin_object_key<W: Write + ?Sized>(&mut self, out: &mut W, first: bool) -> io::Result<()> {
        if !first {
            out.write_all(b",")?;
        }
        self.new_line(out)
    }

    fn begin_object_value<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        out.write_all(b" : ")
    }

    fn end_object_value<W: Write + ?Sized>(&mut self, _: &mut W) -> io::Result<()> {
        self.filled = true;
        Ok(())
    }

    fn end_object<W: Write + ?Sized>(&mut self, out: &mut W) -> io::Result<()> {
        self.depth -= 1;
        if self.filled {
            self.new_line(out)?;
        } else {
            out.write_all(b" ")?;
        }
        out.write_all(b"}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The layout matches ZooKeeper 3.9.3.
    #[test]
    fn json_is_pretty_printed_like_zookeepers() {
        let value = json!({
            "connections": [{ "session_id": 216_172_796_008_136_704_i64, "avg_latency": 0.0 }, { "x": 1 }],
            "observers": [],
            "paths": ["/a", "/b"],
            "watches": {},
        });
        let expected = r#"{
  "connections" : [ {
    "avg_latency" : 0.0,
    "session_id" : 216172796008136704
  }, {
    "x" : 1
  } ],
  "observers" : [ ],
  "paths" : [ "/a", "/b" ],
  "watches" : { }
}"#;
        assert_eq!(text(&value), expected);
    }
}
