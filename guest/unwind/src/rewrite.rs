//! Rewrites one function so that it can unwind from and rewind to each of its blocking call sites.
//!
//! WebAssembly cannot jump into a block, but a block can begin earlier without changing its
//! meaning. So every block that contains a site begins at the top of its *region*: the enclosing
//! loop or function. An `if` becomes two such blocks. A single `br_table` at the top of the region
//! can then jump to each site of the region, and each inner loop that has sites.
//!
//! ```text
//! block $join  block $resume
//!     if active: br_table $resume ..
//!     ..
//!     br $join
//!   end  pop the live locals
//! end
//! call
//! if active: push the live locals, and leave
//! ```
//!
//! The operand stack must be empty where the added blocks end, so operands are spilled to extra
//! locals there.

use std::collections::BTreeMap;

use wasm_encoder::{BlockType, Function, InstructionSink, MemArg, ValType};

use crate::body::{Body, CallSiteId, FUNCTION, Kind, Op, ScopeId};
use crate::liveness::Liveness;
use crate::module::{AddedGlobals, STACK_MEMORY};

/// A place that rewinding jumps to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Entry {
    Site(CallSiteId),
    Loop(ScopeId),
}

/// A branch target in the new function.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Label {
    Scope(ScopeId),
    Else(ScopeId),
    Resume(Entry),
    Join(Entry),
    /// The epilogue for unwinding, which takes the number of a site.
    Unwind,
}

pub(crate) fn rewrite(body: &Body<'_>, globals: AddedGlobals) -> Function {
    let mut writer = Writer {
        body,
        globals,
        liveness: Liveness::of(body),
        regions: regions(body),
        locals: body.locals.clone(),
        spills: BTreeMap::new(),
        levels: BTreeMap::from([(Label::Scope(FUNCTION), 0)]),
        level: 0,
        code: Vec::new(),
    };
    writer.open_block(Label::Unwind, BlockType::Result(ValType::I32));
    writer.open_region(FUNCTION);
    body.ops.iter().for_each(|(op, encoded)| writer.write(op, encoded));
    let mut function = Function::new_with_locals_types(writer.locals.split_off(body.parameters));
    function.raw(writer.code);
    function
}

/// The blocks that begin at the top of each region, in the order in which they end.
fn regions(body: &Body<'_>) -> Vec<Vec<Label>> {
    let mut regions = vec![Vec::new(); body.scopes.len()];
    let mut open = vec![FUNCTION];
    let entry = |entry| [Label::Resume(entry), Label::Join(entry)];
    for (op, _) in &body.ops {
        let labels = &mut regions[open[open.len() - 1]];
        match *op {
            Op::Site(site) => labels.extend(entry(Entry::Site(site))),
            Op::End(FUNCTION) => {}
            Op::Begin(id) | Op::Else(id) | Op::End(id) if body.scopes[id].sites.is_empty() => {}
            Op::Begin(id) if body.scopes[id].kind == Kind::Loop => {
                labels.extend(entry(Entry::Loop(id)));
                open.push(id);
            }
            Op::End(id) if body.scopes[id].kind == Kind::Loop => drop(open.pop()),
            Op::Else(id) => labels.push(Label::Else(id)),
            Op::End(id) => labels.push(Label::Scope(id)),
            _ => {}
        }
    }
    regions
}

struct Writer<'a> {
    body: &'a Body<'a>,
    globals: AddedGlobals,
    liveness: Liveness,
    regions: Vec<Vec<Label>>,
    locals: Vec<ValType>,
    /// The extra local for each position and type on the operand stack.
    spills: BTreeMap<(usize, ValType), u32>,
    /// The nesting level of each label, and of the next instruction.
    levels: BTreeMap<Label, u32>,
    level: u32,
    code: Vec<u8>,
}

impl Writer<'_> {
    fn write(&mut self, op: &Op, encoded: &[u8]) {
        let has_sites = |id: ScopeId| !self.body.scopes[id].sites.is_empty();
        match *op {
            Op::End(FUNCTION) => self.epilogue(),
            Op::Site(site) => self.site(site, encoded),
            Op::Begin(id) if has_sites(id) => self.begin_scope(id),
            Op::Else(id) if has_sites(id) => {
                self.br(Label::Scope(id));
                self.close();
            }
            Op::End(id) if has_sites(id) => self.end_scope(id),
            Op::Begin(id) => {
                self.code.extend(encoded);
                self.enter(Label::Scope(id));
            }
            Op::End(_) => self.close(),
            Op::Br(id) => self.br(Label::Scope(id)),
            Op::BrIf(id) => self.br_if(Label::Scope(id)),
            Op::BrTable(ref ids) => self.br_table(ids.iter().map(|id| Label::Scope(*id))),
            Op::Else(_) | Op::Leave | Op::Get(_) | Op::Set(_) | Op::Other => {
                self.code.extend(encoded)
            }
        }
    }

    /// Begins the blocks of a region, and jumps towards the saved site when rewinding.
    fn open_region(&mut self, region: ScopeId) {
        let labels = std::mem::take(&mut self.regions[region]);
        let scopes = &self.body.scopes;
        if labels.is_empty() {
            return;
        }
        for &label in labels.iter().rev() {
            let ty = if let Label::Scope(id) = label { scopes[id].ty } else { BlockType::Empty };
            self.open_block(label, ty);
        }
        let AddedGlobals { top, site, .. } = self.globals;
        self.if_active();
        if region == FUNCTION {
            self.out().global_get(top).i32_load(slot(0)).global_set(site);
            self.move_top(4);
        }
        self.out().global_get(site).i32_const(scopes[region].sites.start as i32).i32_sub();
        let sites_behind = |label| match label {
            Label::Resume(Entry::Site(_)) => 1,
            Label::Resume(Entry::Loop(id)) => scopes[id].sites.len(),
            _ => 0,
        };
        self.br_table(
            labels.iter().flat_map(|&label| std::iter::repeat_n(label, sites_behind(label))),
        );
        self.close();
    }

    fn begin_scope(&mut self, id: ScopeId) {
        let scope = &self.body.scopes[id];
        let condition: &[ValType] = if scope.kind == Kind::If { &[ValType::I32] } else { &[] };
        let operands = self.spill_locals(&[&scope.below, condition].concat());
        self.spill(&operands[self.base(scope.parent)..]);
        match scope.kind {
            Kind::Block => {}
            Kind::If => {
                self.out().local_get(operands[scope.below.len()]).i32_eqz();
                self.br_if(if scope.has_else { Label::Else(id) } else { Label::Scope(id) });
            }
            Kind::Loop => {
                let live: Vec<u32> = self.liveness.at_label[id].iter().chain(operands).collect();
                self.entry(Entry::Loop(id), &[], &live);
                self.out().loop_(scope.ty);
                self.enter(Label::Scope(id));
                self.open_region(id);
            }
        }
    }

    /// Ends a scope, and restores the earlier operands beneath the scope's results.
    fn end_scope(&mut self, id: ScopeId) {
        let scope = &self.body.scopes[id];
        self.close();
        let operands = self.spill_locals(&[&scope.below[..], &scope.results].concat());
        self.spill(&operands[scope.below.len()..]);
        self.reload(&operands[self.base(scope.parent)..]);
    }

    fn site(&mut self, id: CallSiteId, call: &[u8]) {
        let site = &self.body.sites[id];
        let operands = self.spill_locals(&site.operands);
        let base = self.base(site.scope);
        let mut saved = operands.clone();
        let ignored: Vec<u32> = saved.drain(site.ignored.clone()).collect();
        saved.extend(self.liveness.after_site[id].iter());

        self.spill(&operands[base..]);
        self.entry(Entry::Site(id), &saved, &ignored);
        self.reload(&operands[base..]);
        self.code.extend(call);
        self.if_active();
        self.push(&saved);
        self.out().i32_const(id as i32);
        self.br(Label::Unwind);
        self.close();
    }

    /// Emits the code that runs only during rewinding. Unused locals get a value too: the compiler
    /// would otherwise have to keep them alive from the top of the region.
    fn entry(&mut self, entry: Entry, saved: &[u32], unused: &[u32]) {
        self.br(Label::Join(entry));
        self.close();
        self.pop(saved);
        for &local in unused {
            self.zero(self.locals[local as usize]);
            self.out().local_set(local);
        }
        self.close();
    }

    fn epilogue(&mut self) {
        let AddedGlobals { top, site, .. } = self.globals;
        self.out().return_().end().global_set(site);
        self.move_top(-4);
        self.out().global_get(top).global_get(site).i32_store(slot(0));
        self.body.scopes[FUNCTION].results.iter().for_each(|ty| self.zero(*ty));
        self.out().end();
    }
}

/// Helpers that move values between the operand stack, locals and the saved stack.
impl Writer<'_> {
    /// Returns the operand stack height below a scope. Inside a scope with call sites, the operands
    /// below this height are spilled to locals.
    fn base(&self, scope: ScopeId) -> usize {
        self.body.scopes[scope].below.len()
    }

    fn spill_locals(&mut self, operands: &[ValType]) -> Vec<u32> {
        let local = |(position, &ty)| {
            *self.spills.entry((position, ty)).or_insert_with(|| {
                self.locals.push(ty);
                self.locals.len() as u32 - 1
            })
        };
        operands.iter().enumerate().map(local).collect()
    }

    fn spill(&mut self, locals: &[u32]) {
        for &local in locals.iter().rev() {
            self.out().local_set(local);
        }
    }

    fn reload(&mut self, locals: &[u32]) {
        for &local in locals {
            self.out().local_get(local);
        }
    }

    fn push(&mut self, locals: &[u32]) {
        self.move_top(-(locals.len() as i32) * SLOT_BYTES);
        for (index, &local) in locals.iter().enumerate() {
            let mut out = InstructionSink::new(&mut self.code);
            out.global_get(self.globals.top).local_get(local);
            match self.locals[local as usize] {
                ValType::I32 => out.i32_store(slot(index)),
                ValType::I64 => out.i64_store(slot(index)),
                ValType::F32 => out.f32_store(slot(index)),
                ValType::F64 => out.f64_store(slot(index)),
                _ => out.v128_store(slot(index)),
            };
        }
    }

    fn pop(&mut self, locals: &[u32]) {
        for (index, &local) in locals.iter().enumerate() {
            let mut out = InstructionSink::new(&mut self.code);
            out.global_get(self.globals.top);
            match self.locals[local as usize] {
                ValType::I32 => out.i32_load(slot(index)),
                ValType::I64 => out.i64_load(slot(index)),
                ValType::F32 => out.f32_load(slot(index)),
                ValType::F64 => out.f64_load(slot(index)),
                _ => out.v128_load(slot(index)),
            };
            out.local_set(local);
        }
        self.move_top(locals.len() as i32 * SLOT_BYTES);
    }

    fn move_top(&mut self, bytes: i32) {
        let top = self.globals.top;
        if bytes != 0 {
            self.out().global_get(top).i32_const(bytes).i32_add().global_set(top);
        }
    }

    fn zero(&mut self, ty: ValType) {
        let mut out = self.out();
        match ty {
            ValType::I32 => out.i32_const(0),
            ValType::I64 => out.i64_const(0),
            ValType::F32 => out.f32_const(0f32.into()),
            ValType::F64 => out.f64_const(0f64.into()),
            _ => out.v128_const(0),
        };
    }
}

/// Helpers that emit labelled blocks and branches.
impl Writer<'_> {
    fn out(&mut self) -> InstructionSink<'_> {
        InstructionSink::new(&mut self.code)
    }

    fn enter(&mut self, label: Label) {
        self.level += 1;
        self.levels.insert(label, self.level);
    }

    fn open_block(&mut self, label: Label, ty: BlockType) {
        self.out().block(ty);
        self.enter(label);
    }

    fn if_active(&mut self) {
        let active = self.globals.active;
        self.out().global_get(active).if_(BlockType::Empty);
        self.level += 1;
    }

    fn close(&mut self) {
        self.out().end();
        self.level -= 1;
    }

    fn depth(&self, label: Label) -> u32 {
        self.level - self.levels[&label]
    }

    fn br(&mut self, label: Label) {
        let depth = self.depth(label);
        self.out().br(depth);
    }

    fn br_if(&mut self, label: Label) {
        let depth = self.depth(label);
        self.out().br_if(depth);
    }

    /// The last label is the default.
    fn br_table(&mut self, labels: impl Iterator<Item = Label>) {
        let mut depths: Vec<u32> = labels.map(|label| self.depth(label)).collect();
        let default = depths.pop().expect("a table has a default");
        self.out().br_table(depths, default);
    }
}

/// A slot holds a value of any type.
const SLOT_BYTES: i32 = 16;

fn slot(index: usize) -> MemArg {
    MemArg { offset: index as u64 * SLOT_BYTES as u64, align: 0, memory_index: STACK_MEMORY }
}
