//! ZADD and ZINCRBY. GEOADD shares their options.

use super::reply_score;
use crate::args::{Keyword, double};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::types::SortedSet;
use crate::types::sorted_set::Scored;
use crate::{Args, Reply};

pub(super) fn zadd(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let (add, rest) = Add::parse(&args[2..]);
    let (pairs @ [_, ..], []) = rest.as_chunks() else { return Err(Error::SYNTAX) };
    if add.only_new && add.only_existing {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    }
    if u8::from(add.only_new) + u8::from(add.only_greater) + u8::from(add.only_less) > 1 {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    }
    if add.increments && pairs.len() > 1 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let members = pairs.iter().map(|&[score, member]| Ok((member, double(score)?)));
    add.apply(context, args[1], &members.collect::<Result<Vec<_>>>()?, reply)
}

pub(super) fn zincrby(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    Add { increments: true, ..Add::default() }.apply(
        context,
        args[1],
        &[(args[3], double(args[2])?)],
        reply,
    )
}

/// The options of ZADD.
#[derive(Default)]
pub(crate) struct Add {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_updates: bool,
    increments: bool,
}

impl Add {
    /// Returns the leading options and the arguments that follow them.
    pub(crate) fn parse(mut args: Args) -> (Self, Args) {
        let mut add = Self::default();
        while let [word, rest @ ..] = args {
            match Keyword::new(word).as_str() {
                "nx" => add.only_new = true,
                "xx" => add.only_existing = true,
                "gt" => add.only_greater = true,
                "lt" => add.only_less = true,
                "ch" => add.counts_updates = true,
                "incr" => add.increments = true,
                _ => break,
            }
            args = rest;
        }
        (add, args)
    }

    /// Whether the options are valid for `GEOADD`, which accepts only `[NX|XX] [CH]`.
    pub(crate) fn suits_geoadd(&self) -> bool {
        !(self.only_greater
            || self.only_less
            || self.increments
            || (self.only_new && self.only_existing))
    }

    pub(crate) fn apply(
        &self,
        context: &mut Context,
        key: &[u8],
        members: &[Scored],
        reply: &mut Reply,
    ) -> Result {
        let limits = context.limits();
        let set = context.get_or_create::<SortedSet>(key)?;
        let len_before = set.len();
        let mut changed = 0;
        let mut new = None;
        for &(member, given) in members {
            let old = set.score(member);
            new = self.new_score(old, given)?;
            if let Some(score) = new
                && new != old
            {
                set.insert(member, score, limits);
                changed += 1;
            }
        }
        if self.increments {
            reply_score(new, reply);
        } else {
            reply.count(if self.counts_updates { changed } else { set.len() - len_before });
        }
        if changed > 0 {
            context.changed(Class::SortedSet, if self.increments { "zincr" } else { "zadd" }, key);
        }
        Ok(())
    }

    /// Returns the member's new score, or `None` if the options prevent the update.
    fn new_score(&self, old: Option<f64>, given: f64) -> Result<Option<f64>> {
        let Some(old) = old else { return Ok((!self.only_existing).then_some(given)) };
        let new = if self.increments { old + given } else { given };
        if self.only_new || (self.only_greater && new <= old) || (self.only_less && new >= old) {
            return Ok(None);
        }
        if new.is_nan() {
            return Err("ERR resulting score is not a number (NaN)".into());
        }
        Ok(Some(new))
    }
}
