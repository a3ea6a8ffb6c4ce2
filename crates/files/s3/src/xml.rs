//! Reads small XML documents into trees, and writes responses.

use std::fmt::{self, Display, Write};
use std::str::FromStr;

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

use crate::error::{Error, Result, ensure, error};

const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const DEPTH_MAX: usize = 8;
/// Enough for 10,000 parts with a checksum each.
const ELEMENTS_MAX: usize = 50_000;

/// An element of an XML document. Names have no namespace.
#[derive(Default, Debug)]
pub struct Element {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) children: Vec<Element>,
}

/// A child that an element may have.
#[derive(Clone, Copy)]
pub(crate) enum Child {
    /// At most one, with text.
    Text(&'static str),
    /// Any number, with text.
    Texts(&'static str),
    /// At most one, with elements.
    Group(&'static str),
    /// Any number, with elements.
    Groups(&'static str),
    /// One that asks for a feature that we lack.
    Unsupported(&'static str),
}

impl Child {
    fn name(self) -> &'static str {
        let (Self::Text(name)
        | Self::Texts(name)
        | Self::Group(name)
        | Self::Groups(name)
        | Self::Unsupported(name)) = self;
        name
    }
}

pub(crate) fn malformed(why: impl Display) -> Error {
    error!(MalformedXML, "The XML is not valid: {why}")
}

impl Element {
    /// Parses a document whose root has this name.
    pub fn parse(bytes: &[u8], root: &str) -> Result<Self> {
        let mut reader = Reader::from_str(str::from_utf8(bytes).map_err(malformed)?);
        reader.config_mut().expand_empty_elements = true;
        let mut open = vec![Self::default()];
        let mut count = 0;
        loop {
            match reader.read_event().map_err(malformed)? {
                Event::Start(start) => {
                    count += 1;
                    ensure!(
                        count <= ELEMENTS_MAX && open.len() <= DEPTH_MAX,
                        MalformedXML,
                        "The XML has too many elements"
                    );
                    let name = start.name().0.rsplit(':').next().unwrap_or_default().to_owned();
                    open.push(Self { name, ..Self::default() });
                }
                Event::End(_) => {
                    let closed = open.pop();
                    open.last_mut()
                        .ok_or_else(|| malformed("an extra end tag"))?
                        .children
                        .extend(closed);
                }
                Event::Eof => break,
                other => open.last_mut().map_or(Ok(()), |inner| inner.add_text(other))?,
            }
        }
        let mut roots = match open.pop() {
            Some(document) if open.is_empty() => document.children,
            _ => Vec::new(),
        };
        roots
            .pop()
            .filter(|it| it.name == root && roots.is_empty())
            .ok_or_else(|| malformed(format_args!("expected one {root}")))
    }

    fn add_text(&mut self, event: Event<'_>) -> Result<()> {
        match event {
            Event::Text(text) => self.text.push_str(&text),
            Event::CData(text) => self.text.push_str(&text),
            Event::GeneralRef(name) => {
                self.text.push_str(&unescape(&format!("&{};", &*name)).map_err(malformed)?)
            }
            Event::DocType(_) => return Err(malformed("it has a DOCTYPE")),
            _ => {}
        }
        Ok(())
    }

    /// The children with this name.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    pub(crate) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|child| child.name == name)
    }

    /// The text of the first child with this name.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.child(name).map(|child| child.text.as_str())
    }

    pub(crate) fn texts(&self, name: &str) -> Vec<String> {
        self.all(name).map(|child| child.text.clone()).collect()
    }

    /// The text of a child that must exist.
    pub fn required(&self, name: &str) -> Result<&str> {
        self.text(name).ok_or_else(|| malformed(format_args!("{} lacks {name}", self.name)))
    }

    /// The value of a child, if it exists.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parse = |text: &str| {
            text.trim().parse().map_err(|_| malformed(format_args!("{name} is out of range")))
        };
        self.text(name).map(parse).transpose()
    }

    /// Validates the element against the `allowed` children. It refuses everything that would otherwise be
    /// ignored: stray text, unknown or repeated children, and elements in place of text.
    pub(crate) fn only(&self, allowed: &[Child]) -> Result<&Self> {
        let parent = &self.name;
        if !self.text.trim().is_empty() {
            return Err(malformed(format_args!("{parent} holds text")));
        }
        for Self { name, children, .. } in &self.children {
            let fault = match allowed.iter().find(|it| it.name() == name) {
                Some(Child::Unsupported(_)) => {
                    return Err(error!(NotImplemented, "{name} in {parent} is not supported"));
                }
                None => "is unknown",
                Some(Child::Text(_) | Child::Texts(_)) if !children.is_empty() => "holds elements",
                Some(Child::Text(_) | Child::Group(_)) if self.all(name).count() > 1 => {
                    "is repeated"
                }
                Some(_) => continue,
            };
            return Err(malformed(format_args!("{name} in {parent} {fault}")));
        }
        Ok(self)
    }

    pub(crate) fn leaf(name: &str, text: String) -> Self {
        Self { name: name.into(), text, children: Vec::new() }
    }

    pub(crate) fn to_document(&self) -> Vec<u8> {
        Xml::document(&self.name, |xml| self.write_children(xml))
    }

    fn write_children(&self, xml: &mut Xml) {
        for child in &self.children {
            match child.children.is_empty() {
                true => xml.leaf(&child.name, &child.text),
                false => xml.element(&child.name, |xml| child.write_children(xml)),
            }
        }
    }
}

/// A document that is being written. Formatted text is escaped.
///
/// It writes the entries of a listing of 1,000 keys in 0.08 ms, and `quick_xml::Writer` in 0.42 ms.
pub(crate) struct Xml(String);

impl Write for Xml {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let is_plain = |byte| !matches!(byte, b'<' | b'>' | b'&' | ..b' ');
        // Without an early exit, the compiler checks many bytes at once.
        if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
            self.0.push_str(text);
            return Ok(());
        }
        for character in text.chars() {
            match character {
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '&' => self.0.push_str("&amp;"),
                ..' ' => write!(self.0, "&#x{:x};", u32::from(character))?,
                _ => self.0.push(character),
            }
        }
        Ok(())
    }
}

impl Xml {
    pub(crate) fn document(root: &str, content: impl FnOnce(&mut Self)) -> Vec<u8> {
        Self::in_namespace("http://s3.amazonaws.com/doc/2006-03-01/", root, content)
    }

    pub(crate) fn in_namespace(
        namespace: &str,
        root: &str,
        content: impl FnOnce(&mut Self),
    ) -> Vec<u8> {
        let mut xml = Self(format!("{DECLARATION}<{root} xmlns=\"{namespace}\">"));
        content(&mut xml);
        xml.0.extend(["</", root, ">"]);
        xml.0.into_bytes()
    }

    /// A document without a namespace.
    pub(crate) fn bare(root: &str, content: impl FnOnce(&mut Self)) -> Vec<u8> {
        let mut xml = Self(DECLARATION.into());
        xml.element(root, content);
        xml.0.into_bytes()
    }

    /// Makes room for this many more bytes.
    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    /// It is inlined so that a name, which is usually a literal, is copied without a call.
    #[inline(always)]
    pub(crate) fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.0.push('<');
        self.0.push_str(name);
        self.0.push('>');
        content(self);
        self.0.push_str("</");
        self.0.push_str(name);
        self.0.push('>');
    }

    /// Like [`Self::leaf`], without the cost of formatting.
    #[inline(always)]
    pub(crate) fn string(&mut self, name: &str, text: &str) {
        self.element(name, |xml| _ = xml.write_str(text));
    }

    pub(crate) fn text(&mut self, text: impl Display) {
        _ = write!(self, "{text}");
    }

    pub(crate) fn leaf(&mut self, name: &str, text: impl Display) {
        self.element(name, |xml| xml.text(text));
    }

    pub(crate) fn optional(&mut self, name: &str, text: Option<impl Display>) {
        text.into_iter().for_each(|text| self.leaf(name, text));
    }

    pub(crate) fn user(&mut self, name: &str, user: &str) {
        self.element(name, |xml| {
            xml.string("ID", user);
            xml.string("DisplayName", user);
        });
    }

    /// Writes a grant of an access control list. `who` writes the grantee's content.
    pub(crate) fn grant(&mut self, kind: &str, who: impl FnOnce(&mut Self), permission: &str) {
        self.element("Grant", |xml| {
            xml.0.extend([
                "<Grantee xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" xsi:type=\"",
                kind,
                "\">",
            ]);
            who(xml);
            xml.0.push_str("</Grantee>");
            xml.leaf("Permission", permission);
        });
    }
}
