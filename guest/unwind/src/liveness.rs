//! Live-variable analysis. Saving only live locals keeps the others out of registers, and keeps the
//! added code small.

use crate::body::{Body, Kind, Op, ScopeId};

/// A set of locals.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Locals(Vec<u64>);

impl Locals {
    pub(crate) fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        (0..self.0.len() as u32 * 64).filter(|at| self.0[*at as usize / 64] >> (at % 64) & 1 == 1)
    }

    fn add_all(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(word, other)| *word |= other);
    }
}

pub(crate) struct Liveness {
    /// The locals that are live after each site.
    pub(crate) after_site: Vec<Locals>,
    /// The locals that are live at each scope's branch target. The target is the top of a loop, or
    /// the end of any other scope.
    pub(crate) at_label: Vec<Locals>,
    /// The locals that are live when the condition of an `if` is false.
    otherwise: Vec<Locals>,
}

impl Liveness {
    pub(crate) fn of(body: &Body<'_>) -> Self {
        let none = Locals(vec![0; body.locals.len().div_ceil(64)]);
        let mut liveness = Self {
            after_site: vec![none.clone(); body.sites.len()],
            at_label: vec![none.clone(); body.scopes.len()],
            otherwise: vec![none.clone(); body.scopes.len()],
        };
        while liveness.sweep(body, none.clone()) {}
        liveness
    }

    /// Makes one backward pass over the body. Returns whether any loop's live set grew.
    fn sweep(&mut self, body: &Body<'_>, mut live: Locals) -> bool {
        let kind = |scope: ScopeId| body.scopes[scope].kind;
        let mut grew = false;
        for (op, _) in body.ops.iter().rev() {
            match *op {
                Op::Get(local) => live.0[local as usize / 64] |= 1 << (local % 64),
                Op::Set(local) => live.0[local as usize / 64] &= !(1 << (local % 64)),
                Op::Site(site) => self.after_site[site].add_all(&live),
                Op::Leave => live.0.fill(0),
                Op::Br(scope) => live.clone_from(&self.at_label[scope]),
                Op::BrIf(scope) => live.add_all(&self.at_label[scope]),
                Op::BrTable(ref scopes) => {
                    live.0.fill(0);
                    scopes.iter().for_each(|scope| live.add_all(&self.at_label[*scope]));
                }
                Op::End(scope) if kind(scope) != Kind::Loop => {
                    self.at_label[scope].add_all(&live);
                    self.otherwise[scope].clone_from(&live);
                }
                Op::Else(scope) => {
                    self.otherwise[scope] =
                        std::mem::replace(&mut live, self.at_label[scope].clone());
                }
                Op::Begin(scope) if kind(scope) == Kind::If => live.add_all(&self.otherwise[scope]),
                Op::Begin(scope) if kind(scope) == Kind::Loop => {
                    grew |= self.at_label[scope] != live;
                    self.at_label[scope].add_all(&live);
                }
                Op::Begin(_) | Op::End(_) | Op::Other => {}
            }
        }
        grew
    }
}
