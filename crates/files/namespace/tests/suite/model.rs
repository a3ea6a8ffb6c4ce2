//! The reference model: a flat map of paths, in which a snapshot is a deep copy. `None` means that
//! a change is refused.

use std::collections::BTreeMap;

/// The content of each file, and `None` for each directory. The root's path is empty.
pub(crate) type Tree = BTreeMap<String, Option<String>>;

#[derive(Clone)]
pub(crate) struct Model {
    pub(crate) tree: Tree,
    trash: Vec<(String, Tree)>,
}

pub(crate) fn leaf(content: Option<&str>) -> Tree {
    Tree::from([(String::new(), content.map(str::to_owned))])
}

fn relative<'a>(path: &'a str, top: &str) -> Option<&'a str> {
    path.strip_prefix(top).filter(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl Model {
    pub(crate) fn new() -> Self {
        Self { tree: leaf(None), trash: Vec::new() }
    }

    pub(crate) fn file(&mut self, path: &str) -> Option<&mut String> {
        self.tree.get_mut(path)?.as_mut()
    }

    pub(crate) fn cut(&mut self, top: &str) -> Option<Tree> {
        let below = self.tree.extract_if(.., |path, _| relative(path, top).is_some());
        let tree: Tree = below.map(|(path, node)| (path[top.len()..].to_owned(), node)).collect();
        (!tree.is_empty()).then_some(tree)
    }

    pub(crate) fn paste(&mut self, top: &str, tree: Tree) -> Option<()> {
        require(!self.tree.contains_key(top))?;
        self.make_directory(top.rsplit_once('/')?.0.trim_end_matches("/.snapshot"))?;
        self.tree.extend(tree.into_iter().map(|(path, node)| (format!("{top}{path}"), node)));
        Some(())
    }

    pub(crate) fn make_directory(&mut self, path: &str) -> Option<()> {
        require(self.tree.get(path) == Some(&None)).or_else(|| self.paste(path, leaf(None)))
    }

    pub(crate) fn put(&mut self, path: &str, text: &str) -> Option<()> {
        let replaced = self.file(path).map(|content| *content = text.to_owned());
        replaced.or_else(|| self.paste(path, leaf(Some(text))))
    }

    pub(crate) fn rename(&mut self, from: &str, to: &str) -> Option<()> {
        require(relative(from, to).is_none() && relative(to, from).is_none())?;
        require(self.tree.contains_key(to.rsplit_once('/')?.0))?;
        let moved = self.cut(from)?;
        let replaceable = |old: Tree| old.len() == 1 && old[""].is_none() == moved[""].is_none();
        require(self.cut(to).is_none_or(replaceable))?;
        self.paste(to, moved)
    }

    pub(crate) fn concat(&mut self, target: &str, source: &str) -> Option<()> {
        let text = self.tree.remove(source)??;
        self.file(target).map(|content| content.push_str(&text))
    }

    pub(crate) fn delete(&mut self, path: &str, keep: bool) -> Option<()> {
        let tree = self.cut(path)?;
        require(!tree.keys().any(|path| path.contains(".snapshot")))?;
        self.trash.extend(keep.then(|| (path.to_owned(), tree)));
        Some(())
    }

    pub(crate) fn undelete(&mut self, path: &str, to: &str) -> Option<()> {
        let (_, tree) = self.trash.remove(self.trash.iter().rposition(|(old, _)| old == path)?);
        self.paste(to, tree)
    }

    pub(crate) fn expunge(&mut self, top: &str) -> Option<()> {
        self.trash.retain(|(path, _)| relative(path, top).is_none());
        Some(())
    }

    pub(crate) fn snapshot(&mut self, path: &str, name: &str) -> Option<()> {
        let mut copy = self.clone().cut(path)?;
        copy.retain(|path, _| !path.contains(".snapshot"));
        self.paste(&format!("{path}/.snapshot/{name}"), copy)
    }
}
