//! Commands for the namespace.
//!
//! | file | what it draws |
//! | --- | --- |
//! | here | the commands of the master and the chunkservers, and queries |
//! | `paths` | paths, most of which exist |
//! | `edits`, `objects` | the changes of WebHDFS and of S3 |
//! | `batches` | the entries of the files group, which carry all these |

mod batches;
mod edits;
mod objects;
mod paths;

use bytes::Bytes;
use quorate_contracts::WireReader;
use quorate_namespace::{
    CallId, Caller, Change, ChunkId, Command, Done, Edit, ErrorKind, Extent, FragmentHash, Layout,
    Namespace, Outcome, Place, Query, QueryKind,
};

use crate::choices::Choices;
use crate::generator::Generator;
pub(crate) use batches::Batches;

#[derive(Default)]
pub(crate) struct Commands {
    sequence: u64,
    last_step: Option<Bytes>,
    /// Whether the latest command is `last_step`.
    is_stepping: bool,
    /// Whether `last_step` needs to be repeated.
    is_unfinished: bool,
}

impl Generator for Commands {
    type Machine = Namespace;

    fn command(&mut self, c: &mut Choices<'_>, names: &Namespace) -> Bytes {
        let kinds = [
            ("allocate", if open_chunks(names).next().is_some() { 2 } else { 100 }),
            ("edit", 60),
            ("object", 30),
            ("seal", 2),
            ("relocate", 4),
            ("coalesce", 2),
            ("collect", 3),
            ("lease", 1),
            ("mark", 1),
            ("protect", 2),
            ("begin stripe", 3),
            ("commit stripe", 3),
            ("retire stripe", 1),
            ("drop stripe", 1),
            ("move", 3),
            ("dead bytes", 1),
            ("skip ids", 1),
        ];
        // An edit of many extents is sent again until it is finished, while other edits go on.
        if let Some(step) = self.last_step.clone()
            && self.is_unfinished
            && c.flag()
        {
            self.is_stepping = true;
            return step;
        }
        let command = match c.kind(&kinds) {
            "allocate" => Command::Allocate { replication: c.near(3) as u16 },
            "edit" => {
                let (path, change) = edits::edit(c, names);
                self.edit(c, path, change)
            }
            "object" => {
                let (path, change) = objects::edit(c, names);
                self.edit(c, path, change)
            }
            "seal" => Command::Seal { chunks: c.list(2, |c| chunk(c, names)) },
            "relocate" => {
                let from = live_range(c, names);
                Command::Relocate { from, to: copy_of(c, names, from) }
            }
            "coalesce" => {
                let first = Place { content: c.number(), end: 0 };
                Command::Coalesce { first, count: c.near(256) as u16 }
            }
            "collect" => Command::Collect { unix_ms: c.unix_ms() },
            "lease" => Command::Lease {
                backup: c.number(),
                until_ms: c.unix_ms(),
                below: ChunkId(c.number()),
            },
            "mark" => Command::Mark { backup: c.number() },
            "protect" => Command::Protect { unix_ms: c.unix_ms() },
            "begin stripe" => {
                let layout = Layout { data: c.near(2) as u8, parity: c.near(1) as u8 };
                Command::BeginStripe { chunk: chunk(c, names), layout }
            }
            "commit stripe" => {
                let (first, width) = stripe(c, names);
                Command::CommitStripe { first, hashes: vec![FragmentHash([0; 32]); width] }
            }
            "retire stripe" => Command::RetireStripe { first: stripe(c, names).0 },
            "drop stripe" => Command::DropStripe { first: stripe(c, names).0 },
            "move" => {
                let ranges = vec![live_range(c, names)];
                Command::Move { extents: vec![copy_of(c, names, ranges[0])], ranges }
            }
            "dead bytes" if c.flag() => Command::NoteDeadBytes { chunk: chunk(c, names) },
            "dead bytes" => Command::RecheckDeadBytes { chunk: chunk(c, names) },
            _ => Command::SkipIds,
        };
        self.is_stepping = matches!(command, Command::Step(_));
        let command = command.to_versioned();
        if self.is_stepping {
            self.last_step = Some(command.clone());
        }
        command
    }

    fn observe(&mut self, outcome: &Outcome) -> bool {
        if self.is_stepping {
            self.is_unfinished = outcome.as_ref().is_err_and(|it| it.kind == ErrorKind::Unfinished);
        }
        !matches!(outcome, Err(_) | Ok(Done::Bool(false)))
    }

    fn read(&self, c: &mut Choices<'_>, names: &Namespace) -> String {
        let mut path = paths::any(c, names);
        let ask = match c.below(12) {
            0 => QueryKind::Summary,
            1 => QueryKind::List { after: c.text() },
            2 => QueryKind::Read { offset: c.number(), length: c.number(), file_id: None },
            3 => QueryKind::Read { offset: 0, length: u64::MAX, file_id: None },
            4 => QueryKind::Trash,
            5 => QueryKind::Walk { after: c.option(|c| paths::any(c, names)).unwrap_or_default() },
            6 => QueryKind::Admit { id: None, change: edits::edit(c, names).1 },
            _ => {
                path = objects::bucket(c);
                QueryKind::Object(Box::new(objects::ask(c)))
            }
        };
        let answer = names.query(&Query { caller: caller(c), path, ask });
        format!("{:?}", (answer, names.memory_bytes(), names.collect_due_ms()))
    }

    fn reset_for_new_cluster(names: &mut Namespace) {
        names.reset_for_new_cluster(1);
    }

    fn describe(command: &[u8]) -> String {
        format!("{:?}", Command::read_versioned(&mut WireReader::from_slice(command)))
    }
}

impl Commands {
    fn edit(&mut self, c: &mut Choices<'_>, path: String, change: Change) -> Command {
        self.sequence += 1;
        let id = c.rarely(|c| CallId { client: c.number(), sequence: c.near(self.sequence) });
        let is_step = change.handles_extents() && !c.one_in(4);
        let edit = Box::new(Edit { id, unix_ms: c.unix_ms(), caller: caller(c), path, change });
        if is_step { Command::Step(edit) } else { Command::Edit(edit) }
    }
}

fn caller(c: &mut Choices<'_>) -> Caller {
    let user =
        c.rarely(|c| Caller { user: c.text(), groups: c.list(2, Choices::text), superuser: false });
    user.unwrap_or_else(|| Caller::superuser("a"))
}

fn open_chunks(names: &Namespace) -> impl Iterator<Item = (ChunkId, u32)> {
    names.chunks_from(ChunkId(0)).filter(|(_, it)| !it.sealed).map(|(id, it)| (id, it.length))
}

fn chunk(c: &mut Choices<'_>, names: &Namespace) -> ChunkId {
    let known = c.any(names.chunks_from(ChunkId(0))).map_or(0, |(id, _)| id.0);
    ChunkId(c.near(known))
}

/// Usually a stripe's first fragment, and its number of fragments.
fn stripe(c: &mut Choices<'_>, names: &Namespace) -> (ChunkId, usize) {
    let known = c.any(names.stripes_from(ChunkId(0)));
    let (first, width) = known.map_or((0, 0), |it| (it.first.0, it.layout.width()));
    (ChunkId(c.near(first)), width)
}

/// Usually new bytes at the end of an open chunk.
fn extent(c: &mut Choices<'_>, names: &Namespace) -> Extent {
    let (chunk, end) = c.any(open_chunks(names)).unwrap_or_default();
    let length = c.pick(&[1, 2, 3, 10, 10, 4_096, 64 << 20]);
    let extent = Extent { chunk, offset: end, length };
    let odd = c.rarely(|c| Extent {
        chunk: ChunkId(c.near(chunk.0)),
        offset: c.number() as u32,
        length: c.number() as u32,
    });
    odd.unwrap_or(extent)
}

fn extents(c: &mut Choices<'_>, names: &Namespace) -> Vec<Extent> {
    if c.one_in(32) {
        // More extents than the garbage collection of one command frees.
        let first = extent(c, names);
        let nth =
            |n: u32| Extent { offset: first.offset.saturating_add(2 * n), length: 1, ..first };
        return (0..100).map(nth).collect();
    }
    c.list(3, |c| extent(c, names))
}

/// Usually a range that files use, as compaction and restores choose it.
fn live_range(c: &mut Choices<'_>, names: &Namespace) -> Extent {
    let chunk = chunk(c, names);
    let range = c.any(names.live_extents(chunk, 0)).unwrap_or_default();
    let length = c.near(range.length.into()) as u32;
    Extent { chunk, offset: c.near(range.offset.into()) as u32, length }
}

fn copy_of(c: &mut Choices<'_>, names: &Namespace, range: Extent) -> Extent {
    Extent { length: c.near(range.length.into()) as u32, ..extent(c, names) }
}
