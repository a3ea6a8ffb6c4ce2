//! The document tree that `html5ever` builds, within limits.
//!
//! The HTML standard's parser takes quadratic time on some input, and can create many elements for
//! one tag. Both are counted, and a page that exceeds a limit is refused.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};

use html5ever::tendril::StrTendril;
use html5ever::tokenizer::{
    BufferQueue, Tag, TagKind, Token, TokenSink, TokenSinkResult, Tokenizer,
};
use html5ever::tree_builder::{
    ElementFlags, NodeOrText, QuirksMode, TreeBuilder, TreeBuilderOpts, TreeSink,
};
use html5ever::{Attribute, QualName, TokenizerResult, local_name, ns};

/// The limit on the parser's visits to open elements. It allows about 10,000 unclosed blocks.
const STEPS_MAX: usize = 100_000_000;
/// The limit on nodes and attributes.
const PARTS_MAX: usize = 2_000_000;
const DOCUMENT: usize = 0;

/// How markup is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    /// HTML, in which `<noscript>` holds plain text.
    Html,
    /// HTML, in which `<noscript>` holds elements.
    HtmlWithoutScripts,
    /// XHTML, in which `<x/>` closes any element, and CDATA sections are text.
    Xhtml,
}

/// An element of a document.
pub(super) struct Element {
    name: QualName,
    attributes: Vec<Attribute>,
}

impl Element {
    pub(super) fn name(&self) -> &str {
        &self.name.local
    }

    /// Whether the element is HTML, as opposed to SVG or MathML.
    pub(super) fn is_html(&self) -> bool {
        self.name.ns == ns!(html)
    }

    pub(super) fn get(&self, attribute: &str) -> Option<&str> {
        self.attributes.iter().find(|it| &*it.name.local == attribute).map(|it| &*it.value)
    }
}

/// One step of a walk through a document.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Open(&'a Element),
    Text(&'a str),
    Close(&'a Element),
}

#[derive(Default)]
struct Node {
    element: Option<Element>,
    text: StrTendril,
    parent: Option<usize>,
    children: Vec<usize>,
}

/// A parsed document. The nodes refer to each other by index, so that no code recurses.
pub(super) struct Dom(Vec<Node>);

impl Dom {
    /// Parses a document. Returns `None` if that exceeds a limit.
    pub(super) fn parse(source: &str, syntax: Syntax) -> Option<Self> {
        let sink = Sink { nodes: vec![Node::default()].into(), ..Sink::default() };
        let scripting_enabled = syntax == Syntax::Html;
        let options = TreeBuilderOpts { scripting_enabled, ..Default::default() };
        let builder = Builder { tree: TreeBuilder::new(sink, options), syntax };
        let tokenizer = Tokenizer::new(builder, Default::default());
        let input = BufferQueue::default();
        input.push_back(source.into());
        while !matches!(tokenizer.feed(&input), TokenizerResult::Done) {}
        tokenizer.end();
        tokenizer.sink.tree.sink.finish()
    }

    /// Walks through the document in order. The contents of templates are not part of it.
    pub(super) fn walk(&self) -> impl Iterator<Item = Step<'_>> {
        let mut stack = vec![(DOCUMENT, false)];
        std::iter::from_fn(move || {
            let (id, was_opened) = stack.pop()?;
            let node = &self.0[id];
            if !was_opened {
                stack.extend(node.element.as_ref().map(|_| (id, true)));
                stack.extend(node.children.iter().rev().map(|child| (*child, false)));
            }
            Some(match &node.element {
                Some(element) if was_opened => Step::Close(element),
                Some(element) => Step::Open(element),
                None => Step::Text(&node.text),
            })
        })
    }
}

/// Passes tokens to the tree builder until a limit is exceeded.
struct Builder {
    tree: TreeBuilder<Handle, Sink>,
    syntax: Syntax,
}

impl TokenSink for Builder {
    type Handle = Handle;

    fn process_token(&self, token: Token, line: u64) -> TokenSinkResult<Handle> {
        match token {
            _ if self.tree.sink.is_exhausted() => TokenSinkResult::Continue,
            Token::TagToken(tag) if tag.self_closing && self.syntax == Syntax::Xhtml => {
                let start = Tag { self_closing: false, ..tag };
                let end = Tag { kind: TagKind::EndTag, attrs: Vec::new(), ..start.clone() };
                _ = self.tree.process_token(Token::TagToken(start), line);
                self.tree.process_token(Token::TagToken(end), line)
            }
            token => self.tree.process_token(token, line),
        }
    }

    fn end(&self) {
        self.tree.end();
    }

    /// The tokenizer asks this to decide whether a CDATA section is text.
    fn adjusted_current_node_present_but_not_in_html_namespace(&self) -> bool {
        self.syntax == Syntax::Xhtml
            || self.tree.adjusted_current_node_present_but_not_in_html_namespace()
    }
}

#[derive(Clone)]
struct Handle {
    id: usize,
    name: QualName,
    /// Whether this MathML element contains HTML.
    contains_html: bool,
}

impl Handle {
    fn unnamed(id: usize) -> Self {
        Self { id, name: QualName::new(None, ns!(), local_name!("")), contains_html: false }
    }
}

#[derive(Default)]
struct Sink {
    nodes: RefCell<Vec<Node>>,
    steps: Cell<usize>,
    parts: Cell<usize>,
}

impl Sink {
    fn is_exhausted(&self) -> bool {
        self.steps.get() > STEPS_MAX || self.parts.get() > PARTS_MAX
    }

    fn add(&self, node: Node) -> usize {
        let attributes = node.element.as_ref().map_or(0, |element| element.attributes.len());
        self.parts.update(|parts| parts + 1 + attributes);
        let mut nodes = self.nodes.borrow_mut();
        nodes.push(node);
        nodes.len() - 1
    }

    fn insert(&self, parent: usize, before: Option<usize>, child: NodeOrText<Handle>) {
        let child = match child {
            NodeOrText::AppendNode(handle) => handle.id,
            NodeOrText::AppendText(text) => self.add(Node { text, ..Node::default() }),
        };
        self.detach(child);
        let mut nodes = self.nodes.borrow_mut();
        nodes[child].parent = Some(parent);
        let siblings = &mut nodes[parent].children;
        let at = before.map_or(siblings.len(), |before| self.position(siblings, before));
        siblings.insert(at, child);
    }

    fn detach(&self, child: usize) {
        let mut nodes = self.nodes.borrow_mut();
        let Some(parent) = nodes[child].parent.take() else { return };
        let at = self.position(&nodes[parent].children, child);
        nodes[parent].children.remove(at);
    }

    fn position(&self, siblings: &[usize], child: usize) -> usize {
        let at = siblings.iter().rposition(|it| *it == child).expect("a parent lists its child");
        self.steps.update(|steps| steps + siblings.len() - at);
        at
    }

    fn parent(&self, child: &Handle) -> Option<usize> {
        self.nodes.borrow()[child.id].parent
    }
}

impl TreeSink for Sink {
    type Handle = Handle;
    type Output = Option<Dom>;
    type ElemName<'a> = &'a QualName;

    fn finish(self) -> Option<Dom> {
        (!self.is_exhausted()).then(|| Dom(self.nodes.take()))
    }

    fn get_document(&self) -> Handle {
        Handle::unnamed(DOCUMENT)
    }

    fn elem_name<'a>(&'a self, target: &'a Handle) -> &'a QualName {
        self.steps.update(|steps| steps + 1);
        &target.name
    }

    fn same_node(&self, one: &Handle, other: &Handle) -> bool {
        self.steps.update(|steps| steps + 1);
        one.id == other.id
    }

    fn create_element(
        &self,
        name: QualName,
        attributes: Vec<Attribute>,
        flags: ElementFlags,
    ) -> Handle {
        let element = Some(Element { name: name.clone(), attributes });
        let contains_html = flags.mathml_annotation_xml_integration_point;
        Handle { id: self.add(Node { element, ..Node::default() }), name, contains_html }
    }

    fn create_comment(&self, _: StrTendril) -> Handle {
        Handle::unnamed(self.add(Node::default()))
    }

    fn create_pi(&self, _: StrTendril, data: StrTendril) -> Handle {
        self.create_comment(data)
    }

    /// Returns a node outside the document, unless the template is a shadow root, which is shown.
    fn get_template_contents(&self, template: &Handle) -> Handle {
        let is_shown = |it: &Element| it.get("shadowrootmode").is_some();
        let is_shown = self.nodes.borrow()[template.id].element.as_ref().is_some_and(is_shown);
        Handle::unnamed(if is_shown { template.id } else { self.add(Node::default()) })
    }

    fn allow_declarative_shadow_roots(&self, _: &Handle) -> bool {
        false
    }

    fn is_mathml_annotation_xml_integration_point(&self, handle: &Handle) -> bool {
        handle.contains_html
    }

    fn append(&self, parent: &Handle, child: NodeOrText<Handle>) {
        self.insert(parent.id, None, child);
    }

    fn append_before_sibling(&self, sibling: &Handle, child: NodeOrText<Handle>) {
        if let Some(parent) = self.parent(sibling) {
            self.insert(parent, Some(sibling.id), child);
        }
    }

    fn append_based_on_parent_node(
        &self,
        table: &Handle,
        previous: &Handle,
        child: NodeOrText<Handle>,
    ) {
        match self.parent(table) {
            Some(parent) => self.insert(parent, Some(table.id), child),
            None => self.append(previous, child),
        }
    }

    fn remove_from_parent(&self, target: &Handle) {
        self.detach(target.id);
    }

    fn reparent_children(&self, from: &Handle, to: &Handle) {
        let mut nodes = self.nodes.borrow_mut();
        let children = std::mem::take(&mut nodes[from.id].children);
        self.steps.update(|steps| steps + children.len());
        children.iter().for_each(|child| nodes[*child].parent = Some(to.id));
        nodes[to.id].children.extend(children);
    }

    // The rest affects neither text nor links.
    fn parse_error(&self, _: Cow<'static, str>) {}
    fn append_doctype_to_document(&self, _: StrTendril, _: StrTendril, _: StrTendril) {}
    fn set_quirks_mode(&self, _: QuirksMode) {}
    fn add_attrs_if_missing(&self, _: &Handle, _: Vec<Attribute>) {}
}
