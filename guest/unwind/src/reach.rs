//! Finds the calls that may reach a blocking import.
//!
//! The call graph has a node for each function and one for each signature. An indirect call goes to the signature, and
//! from there to every function of that signature in a table.

use std::collections::BTreeMap;

use wasmparser::Operator;

use crate::Error;
use crate::module::Module;

pub(crate) struct Reach {
    /// The node of each type index. Equal signatures share one.
    signatures: Vec<usize>,
    blocking: Vec<bool>,
    /// Whether an indirect call can go straight to a blocking import.
    pub(crate) import_in_table: bool,
}

impl Reach {
    pub(crate) fn find(module: &Module<'_>, blocks: &dyn Fn(&str) -> bool) -> Result<Self, Error> {
        let mut first = BTreeMap::new();
        let nodes = module.functions.len()..;
        let types = module.types.iter().zip(nodes);
        let is_root = |at: usize| module.imports.get(at).is_some_and(|name| blocks(name));
        let mut reach = Self {
            signatures: types.map(|(ty, node)| *first.entry(ty).or_insert(node)).collect(),
            blocking: vec![false; module.functions.len() + module.types.len()],
            import_in_table: module.indirect.iter().any(|function| is_root(*function as usize)),
        };
        let callers = reach.callers(module)?;
        let mut work: Vec<usize> = (0..module.imports.len()).filter(|at| is_root(*at)).collect();
        while let Some(node) = work.pop() {
            if !std::mem::replace(&mut reach.blocking[node], true) {
                work.extend(&callers[node]);
            }
        }
        Ok(reach)
    }

    pub(crate) fn function_blocks(&self, function: u32) -> bool {
        self.blocking[function as usize]
    }

    pub(crate) fn operator_blocks(&self, operator: &Operator<'_>) -> bool {
        self.callee(operator).is_some_and(|node| self.blocking[node])
    }

    fn callee(&self, operator: &Operator<'_>) -> Option<usize> {
        use Operator::{Call, CallIndirect, ReturnCall, ReturnCallIndirect};
        match *operator {
            Call { function_index } | ReturnCall { function_index } => {
                Some(function_index as usize)
            }
            CallIndirect { type_index, .. } | ReturnCallIndirect { type_index, .. } => {
                Some(self.signatures[type_index as usize])
            }
            _ => None,
        }
    }

    fn callers(&self, module: &Module<'_>) -> Result<Vec<Vec<usize>>, Error> {
        let mut callers = vec![Vec::new(); self.blocking.len()];
        for function in module.indirect.iter().map(|function| *function as usize) {
            callers[function].push(self.signatures[module.functions[function] as usize]);
        }
        for (body, caller) in module.bodies.iter().zip(module.imports.len()..) {
            for operator in body.get_operators_reader()? {
                let operator = operator?;
                if changes_unsaved_state(&operator) {
                    return Err(Error::Unsupported("it changes a table or drops a segment"));
                }
                if let Some(callee) = self.callee(&operator) {
                    callers[callee].push(caller);
                }
            }
        }
        Ok(callers)
    }
}

fn changes_unsaved_state(operator: &Operator<'_>) -> bool {
    matches!(
        operator,
        Operator::TableSet { .. }
            | Operator::TableGrow { .. }
            | Operator::TableFill { .. }
            | Operator::TableCopy { .. }
            | Operator::TableInit { .. }
            | Operator::ElemDrop { .. }
            | Operator::DataDrop { .. }
    )
}
