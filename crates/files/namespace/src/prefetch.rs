//! Reads the rows that a batch of commands will probably need, so that their pages load in parallel.
//! A wrong guess costs only time.

use quorate_contracts::WireReader;

use crate::command::{Command, Edit};
use crate::objects::{ObjectChange, Paths};
use crate::resolve::steps;
use crate::schema;
use crate::state::Namespace;

/// The number of a file's extents to prefetch. Its later extents are mostly in the same pages.
const EXTENTS_MAX: usize = 2;

impl Namespace {
    /// Loads the pages that these encoded commands will need. It changes no result.
    pub fn prefetch<'a>(&self, commands: impl Iterator<Item = &'a [u8]>) {
        let edit = |command| match Command::read_versioned(&mut WireReader::from_slice(command)) {
            Ok(Command::Edit(edit)) => Some(edit),
            _ => None,
        };
        self.pages().prefetch(commands.filter_map(edit), |edit| self.read_rows_of(edit));
    }

    fn read_rows_of(&self, edit: &Edit) {
        if let Some(id) = edit.id {
            self.store.get(&schema::clients().number(id.client));
        }
        match edit.change.object().and_then(key_of) {
            None => self.read_rows_at(edit, &edit.path),
            Some(key) => {
                let paths = Paths::of(&edit.path, key);
                paths.iter().flat_map(Paths::iter).for_each(|path| self.read_rows_at(edit, path));
            }
        }
    }

    /// The entries on a path, and the rows that replacing or deleting its file would change.
    fn read_rows_at(&self, edit: &Edit, path: &str) {
        let Ok(steps) = steps(path) else { return };
        let Some(file) = self.follow(&edit.caller, steps).target().and_then(|it| it.file()) else {
            return;
        };
        self.store.get(&schema::shares(file.content));
        for extent in self.extents(file, 0..file.length).take(EXTENTS_MAX) {
            self.chunk(extent.chunk);
            self.uses(extent.chunk, extent.offset).next();
        }
    }
}

/// The key of a change, if it is of a kind that clients send in large numbers.
fn key_of(change: &ObjectChange) -> Option<&str> {
    match change {
        ObjectChange::Write(write) => Some(&write.key),
        ObjectChange::Delete { key, .. }
        | ObjectChange::Remove { key, .. }
        | ObjectChange::SetTags { key, .. } => Some(key),
        _ => None,
    }
}
