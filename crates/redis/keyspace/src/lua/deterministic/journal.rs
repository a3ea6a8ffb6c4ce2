//! Records the replies to a script's commands, so that the script can be rerun without executing
//! those commands again.

use std::ops::Range;

use mlua::Result;

use super::Session;
use crate::lua::Words;
use crate::lua::api::Commands;
use crate::{Protocol, Reply};

pub(super) struct Journal<'a, 'b> {
    session: &'a mut Session<'b>,
    replies: Reply,
    ranges: Vec<Range<usize>>,
    next: usize,
}

impl<'a, 'b> Journal<'a, 'b> {
    pub(super) fn new(session: &'a mut Session<'b>) -> Self {
        Self { session, replies: Reply::default(), ranges: Vec::new(), next: 0 }
    }

    pub(super) fn rewind(&mut self) {
        self.next = 0;
    }
}

impl Commands for Journal<'_, '_> {
    fn call(&mut self, words: Words, protocol: Protocol) -> Result<&[u8]> {
        if self.next == self.ranges.len() {
            let start = self.replies.bytes.len();
            self.replies.protocol = protocol;
            self.session.call(&words.to_args(), &mut self.replies);
            self.ranges.push(start..self.replies.bytes.len());
        }
        self.next += 1;
        Ok(&self.replies.bytes[self.ranges[self.next - 1].clone()])
    }

    fn may_call(&mut self, words: Words) -> Result<Option<bool>> {
        Ok(self.session.may_call(&words.to_args()))
    }
}
