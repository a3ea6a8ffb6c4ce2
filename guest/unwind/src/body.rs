//! A function body, reduced to its control flow, its uses of locals and its blocking calls. Dead code is dropped.

use wasm_encoder::{BlockType, ValType};
use wasmparser::{FuncValidator, FunctionBody, Operator, ValidatorResources};

use crate::Error;
use crate::module::{BodyValidator, Module};
use crate::reach::Reach;

/// An index into [`Body::scopes`].
pub(crate) type ScopeId = usize;
/// An index into [`Body::sites`].
pub(crate) type CallSiteId = usize;

/// The scope of the whole function.
pub(crate) const FUNCTION: ScopeId = 0;

pub(crate) enum Op {
    Begin(ScopeId),
    Else(ScopeId),
    End(ScopeId),
    Br(ScopeId),
    BrIf(ScopeId),
    /// The last target is the default.
    BrTable(Vec<ScopeId>),
    /// Returns or traps.
    Leave,
    Get(u32),
    Set(u32),
    Site(CallSiteId),
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Block,
    Loop,
    If,
}

/// A `block`, `loop` or `if`.
pub(crate) struct Scope {
    pub(crate) kind: Kind,
    pub(crate) ty: BlockType,
    pub(crate) parent: ScopeId,
    /// The function's whole operand stack below this scope.
    pub(crate) below: Vec<ValType>,
    pub(crate) results: Vec<ValType>,
    pub(crate) has_else: bool,
    /// The call sites inside this scope, at any depth.
    pub(crate) sites: std::ops::Range<CallSiteId>,
}

/// A call that may block.
pub(crate) struct CallSite {
    pub(crate) scope: ScopeId,
    /// The function's whole operand stack, including the arguments.
    pub(crate) operands: Vec<ValType>,
    /// The arguments that do not need to be saved, because the callee restores its own state.
    pub(crate) ignored: std::ops::Range<usize>,
}

#[derive(Default)]
pub(crate) struct Body<'a> {
    /// Each operator with its original encoding.
    pub(crate) ops: Vec<(Op, &'a [u8])>,
    pub(crate) scopes: Vec<Scope>,
    pub(crate) sites: Vec<CallSite>,
    /// The types of the parameters, then those of the other locals.
    pub(crate) locals: Vec<ValType>,
    pub(crate) parameters: usize,
}

impl<'a> Body<'a> {
    pub(crate) fn parse(
        module: &Module<'a>,
        reach: &Reach,
        source: &FunctionBody<'a>,
        validator: BodyValidator,
    ) -> Result<Self, Error> {
        let signature = module.signature(validator.index);
        let mut validator = validator.into_validator(Default::default());
        validator.read_locals(&mut source.get_binary_reader())?;
        let locals =
            numeric((0..validator.len_locals()).flat_map(|at| validator.get_local_type(at)))?;
        let body = Self { locals, parameters: signature.params().len(), ..Self::default() };
        let mut reader = Reader { module, reach, validator, body, open: Vec::new() };
        reader.begin(Kind::Block, wasmparser::BlockType::Empty)?;
        reader.body.scopes[FUNCTION].results = numeric(signature.results().iter().copied())?;
        reader.read(source)
    }
}

struct Reader<'a, 'm> {
    module: &'m Module<'a>,
    reach: &'m Reach,
    /// Tracks the types on the operand stack.
    validator: FuncValidator<ValidatorResources>,
    body: Body<'a>,
    /// The scopes around the current operator, except those in dead code.
    open: Vec<ScopeId>,
}

impl<'a> Reader<'a, '_> {
    fn read(mut self, source: &FunctionBody<'a>) -> Result<Body<'a>, Error> {
        let mut operators = source.get_operators_reader()?;
        while !operators.eof() {
            let (operator, offset) = operators.read_with_offset()?;
            if !self.is_dead(&operator) {
                let op = self.reduce(&operator)?;
                self.body.ops.push((op, &self.module.wasm[offset..operators.original_position()]));
            }
            self.validator.op(offset, &operator)?;
        }
        Ok(self.body)
    }

    fn is_dead(&self, operator: &Operator<'_>) -> bool {
        let in_dead_scope = self.validator.control_stack_height() as usize > self.open.len();
        let unreachable =
            self.validator.get_control_frame(0).is_some_and(|frame| frame.unreachable);
        in_dead_scope || (unreachable && !matches!(operator, Operator::Else | Operator::End))
    }

    fn reduce(&mut self, operator: &Operator<'_>) -> Result<Op, Error> {
        Ok(match *operator {
            _ if self.reach.operator_blocks(operator) => self.site(operator)?,
            Operator::Block { blockty } => self.begin(Kind::Block, blockty)?,
            Operator::Loop { blockty } => self.begin(Kind::Loop, blockty)?,
            Operator::If { blockty } => self.begin(Kind::If, blockty)?,
            Operator::Else => {
                let scope = self.target(0);
                self.body.scopes[scope].has_else = true;
                Op::Else(scope)
            }
            Operator::End => self.end()?,
            Operator::Br { relative_depth } => Op::Br(self.target(relative_depth)),
            Operator::BrIf { relative_depth } => Op::BrIf(self.target(relative_depth)),
            Operator::BrTable { ref targets } => {
                let depths = targets.targets().flatten().chain([targets.default()]);
                Op::BrTable(depths.map(|depth| self.target(depth)).collect())
            }
            Operator::Return | Operator::Unreachable => Op::Leave,
            Operator::LocalGet { local_index } => Op::Get(local_index),
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                Op::Set(local_index)
            }
            _ => Op::Other,
        })
    }

    fn target(&self, depth: u32) -> ScopeId {
        self.open[self.open.len() - 1 - depth as usize]
    }

    fn operands(&self) -> Result<Vec<ValType>, Error> {
        let depths = (0..self.validator.operand_stack_height() as usize).rev();
        numeric(depths.filter_map(|depth| self.validator.get_operand_type(depth)?))
    }

    fn begin(&mut self, kind: Kind, ty: wasmparser::BlockType) -> Result<Op, Error> {
        let (ty, results) = match ty {
            wasmparser::BlockType::Empty => (BlockType::Empty, Vec::new()),
            wasmparser::BlockType::Type(ty) => {
                let results = numeric([ty])?;
                (BlockType::Result(results[0]), results)
            }
            wasmparser::BlockType::FuncType(index) => {
                let results = self.module.types[index as usize].results();
                (BlockType::FunctionType(index), numeric(results.iter().copied())?)
            }
        };
        let mut below = self.operands()?;
        if kind == Kind::If {
            below.pop();
        }
        let id = self.body.scopes.len();
        let parent = self.open.last().copied().unwrap_or(FUNCTION);
        let sites = self.body.sites.len()..self.body.sites.len();
        self.body.scopes.push(Scope { kind, ty, parent, below, results, has_else: false, sites });
        self.open.push(id);
        Ok(Op::Begin(id))
    }

    fn end(&mut self) -> Result<Op, Error> {
        let id = self.open.pop().expect("the module is valid");
        let scope = &mut self.body.scopes[id];
        scope.sites.end = self.body.sites.len();
        if let BlockType::FunctionType(index) = scope.ty
            && !scope.sites.is_empty()
            && !self.module.types[index as usize].params().is_empty()
        {
            return Err(Error::Unsupported("it waits inside a block with parameters"));
        }
        Ok(Op::End(id))
    }

    fn site(&mut self, operator: &Operator<'_>) -> Result<Op, Error> {
        let operands = self.operands()?;
        let top = operands.len();
        let ignored = match *operator {
            Operator::Call { function_index } if self.module.is_import(function_index) => 0..0,
            Operator::Call { function_index } => {
                top - self.module.signature(function_index).params().len()..top
            }
            Operator::CallIndirect { .. } if self.reach.import_in_table => 0..0,
            Operator::CallIndirect { type_index, .. } => {
                top - 1 - self.module.types[type_index as usize].params().len()..top - 1
            }
            _ => return Err(Error::Unsupported("it waits inside a tail call")),
        };
        self.body.sites.push(CallSite { scope: self.target(0), operands, ignored });
        Ok(Op::Site(self.body.sites.len() - 1))
    }
}

/// Converts value types. Fails for reference types, which cannot be stored in memory.
fn numeric(types: impl IntoIterator<Item = wasmparser::ValType>) -> Result<Vec<ValType>, Error> {
    let convert = |ty| match ty {
        wasmparser::ValType::I32 => Ok(ValType::I32),
        wasmparser::ValType::I64 => Ok(ValType::I64),
        wasmparser::ValType::F32 => Ok(ValType::F32),
        wasmparser::ValType::F64 => Ok(ValType::F64),
        wasmparser::ValType::V128 => Ok(ValType::V128),
        wasmparser::ValType::Ref(_) => {
            Err(Error::Unsupported("it holds a reference while it waits"))
        }
    };
    types.into_iter().map(convert).collect()
}
