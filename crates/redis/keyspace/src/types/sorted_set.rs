//! The sorted set type. Members are ordered by score, and ties are broken by comparing their bytes.
//! A score is never NaN or -0.
//!
//! A small set is packed in sorted order. Once a set exceeds the size limits, it is indexed by both
//! name and rank.

mod indexed;

use std::ops::Range;

use quorate_contracts::{Malformed, WireReader, WireWriter};

use self::indexed::{Indexed, ScoredEntry};
use super::packed::{Items, Packed};
use super::{either, rank_tree};
use crate::heap::{Heap, reserve_one, shrink_if_sparse};
use crate::parts::{Frame, Parts};
use crate::settings::Limits;
use crate::undo::Undoable;
use crate::value::Collection;

const PACKED_OVERHEAD: usize = 96;

/// A member and its score.
pub(crate) type Scored<'a> = (&'a [u8], f64);

#[derive(Clone)]
pub(crate) struct SortedSet(Form);

#[derive(Clone)]
enum Form {
    Packed { members: Packed, scores: Vec<f64> },
    Indexed(Box<Indexed>),
}

impl Default for SortedSet {
    fn default() -> Self {
        Self(Form::Packed { members: Packed::default(), scores: Vec::new() })
    }
}

impl SortedSet {
    pub(crate) fn len(&self) -> usize {
        match &self.0 {
            Form::Packed { scores, .. } => scores.len(),
            Form::Indexed(indexed) => indexed.len(),
        }
    }

    pub(crate) fn is_compact(&self) -> bool {
        matches!(self.0, Form::Packed { .. })
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        match &self.0 {
            Form::Packed { members, scores } => {
                members.iter().position(|other| other == member).map(|rank| scores[rank])
            }
            Form::Indexed(indexed) => indexed.score(member),
        }
    }

    /// Counts the members that sort before `member`, which does not have to be in the set.
    pub(crate) fn rank(&self, member: &[u8], score: f64) -> usize {
        match &self.0 {
            Form::Packed { members, scores } => scores
                .iter()
                .zip(members.iter())
                .take_while(|&other| other < (&score, member))
                .count(),
            Form::Indexed(indexed) => indexed.rank(member, score),
        }
    }

    /// Returns the rank of the first member for which `is_before(score)` is false.
    pub(crate) fn partition_by_score(&self, is_before: impl Fn(f64) -> bool) -> usize {
        match &self.0 {
            Form::Packed { scores, .. } => scores.partition_point(|&score| is_before(score)),
            Form::Indexed(indexed) => indexed.partition_by_score(is_before),
        }
    }

    /// Returns the rank of the first member for which `is_before` is false, assuming that all
    /// scores are equal.
    ///
    /// If the scores differ, the names are not sorted and the result is arbitrary, but it must
    /// still be the same on every replica. This function therefore does a binary search over ranks.
    /// Descending the tree would not work, because its shape changes after a restore.
    pub(crate) fn partition_by_member(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = low.midpoint(high);
            if is_before(self.at(middle).0) { low = middle + 1 } else { high = middle }
        }
        low
    }

    pub(crate) fn at(&self, rank: usize) -> Scored<'_> {
        self.range(rank..rank + 1).next().unwrap_or_default()
    }

    pub(crate) fn iter(&self) -> Members<'_> {
        self.range(0..self.len())
    }

    pub(crate) fn range(&self, ranks: Range<usize>) -> Members<'_> {
        Members(match &self.0 {
            Form::Packed { members, scores } => {
                Cursor::Packed(members.range(ranks.clone()), scores[ranks].iter())
            }
            Form::Indexed(indexed) => Cursor::Indexed(indexed, indexed.links(ranks)),
        })
    }

    /// The members at these positions in ZSCAN order. In an indexed set, changing a score does not
    /// affect that order.
    pub(crate) fn scan(&self, positions: Range<usize>) -> impl Iterator<Item = Scored<'_>> {
        match &self.0 {
            Form::Packed { .. } => either(Some(self.range(positions)), None),
            Form::Indexed(indexed) => {
                either(None, Some(positions.map(|position| indexed.at(position))))
            }
        }
    }

    /// Adds the member or changes its score, which must not be NaN.
    pub(crate) fn insert(&mut self, member: &[u8], score: f64, limits: Limits) {
        if self.is_compact() {
            self.remove(member);
            if self.len() >= limits.zset_entries || member.len() > limits.zset_value {
                let packed = std::mem::replace(self, Self(Form::Indexed(Box::default())));
                packed.iter().for_each(|(member, score)| self.place(member, score));
            }
        }
        // Adding 0 turns -0 into 0.
        self.place(member, score + 0.0);
    }

    pub(crate) fn remove(&mut self, member: &[u8]) {
        if let Some(rank) = self.score(member).map(|score| self.rank(member, score)) {
            self.remove_range(rank..rank + 1);
        }
    }

    pub(crate) fn remove_range(&mut self, ranks: Range<usize>) {
        match &mut self.0 {
            Form::Packed { members, scores } => {
                members.remove(ranks.clone());
                scores.drain(ranks);
                shrink_if_sparse(scores);
            }
            Form::Indexed(indexed) if ranks.len() == indexed.len() && !indexed.is_recording() => {
                **indexed = Indexed::default()
            }
            Form::Indexed(indexed) => ranks.rev().for_each(|rank| indexed.remove(rank)),
        }
    }

    /// Inserts without changing the representation. If the set is packed, it must not already
    /// contain the member.
    fn place(&mut self, member: &[u8], score: f64) {
        match &mut self.0 {
            Form::Packed { members, scores } => {
                let later = scores
                    .iter()
                    .rev()
                    .zip(members.iter().rev())
                    .take_while(|&other| other > (&score, member));
                let rank = scores.len() - later.count();
                members.insert(rank, member);
                reserve_one(scores);
                scores.insert(rank, score);
            }
            Form::Indexed(indexed) => indexed.insert(member, score),
        }
    }
}

/// The members in a range of ranks.
pub(crate) struct Members<'a>(Cursor<'a>);

enum Cursor<'a> {
    Packed(Items<'a>, std::slice::Iter<'a, f64>),
    Indexed(&'a Indexed, rank_tree::Iter<'a, ScoredEntry>),
}

impl<'a> Iterator for Members<'a> {
    type Item = Scored<'a>;

    fn next(&mut self) -> Option<Scored<'a>> {
        match &mut self.0 {
            Cursor::Packed(members, scores) => Some((members.next()?, *scores.next()?)),
            Cursor::Indexed(indexed, links) => Some(indexed.at(links.next()?.position)),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match &self.0 {
            Cursor::Packed(_, scores) => scores.size_hint(),
            Cursor::Indexed(_, links) => links.size_hint(),
        }
    }
}

impl DoubleEndedIterator for Members<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Cursor::Packed(members, scores) => Some((members.next_back()?, *scores.next_back()?)),
            Cursor::Indexed(indexed, links) => Some(indexed.at(links.next_back()?.position)),
        }
    }
}

impl ExactSizeIterator for Members<'_> {}

impl Undoable for SortedSet {
    fn can_record(&self) -> bool {
        !self.is_compact()
    }

    fn record(&mut self) {
        if let Form::Indexed(indexed) = &mut self.0 {
            indexed.record();
        }
    }

    fn keep_changes(&mut self) {
        if let Form::Indexed(indexed) = &mut self.0 {
            indexed.keep_changes();
        }
    }

    fn undo(&mut self) {
        if let Form::Indexed(indexed) = &mut self.0 {
            indexed.undo();
        }
    }

    fn journal_bytes(&self) -> usize {
        if let Form::Indexed(indexed) = &self.0 { indexed.journal_bytes() } else { 0 }
    }
}

impl Heap for SortedSet {
    fn shed(&mut self) -> bool {
        if let Form::Indexed(indexed) = &mut self.0 { indexed.shed() } else { false }
    }

    fn relocate(&mut self, part: usize) -> bool {
        if let Form::Indexed(indexed) = &mut self.0 { indexed.relocate(part) } else { false }
    }
}

impl Collection for SortedSet {
    fn encoding(&self) -> &'static str {
        if self.is_compact() { "listpack" } else { "skiplist" }
    }

    fn memory(&self) -> usize {
        match &self.0 {
            Form::Packed { members, scores } => {
                PACKED_OVERHEAD + members.size() + size_of_val(scores.as_slice())
            }
            Form::Indexed(indexed) => indexed.memory(),
        }
    }

    fn is_exhausted(&self) -> bool {
        self.len() == 0
    }
}

impl Parts for SortedSet {
    fn encode_head(&self, out: &mut WireWriter) {
        out.bool(self.is_compact());
    }

    fn encode_parts(&self, cursor: usize, frame: &mut Frame) -> Option<usize> {
        frame.fill((cursor..).zip(self.scan(cursor..self.len())), |out, (member, score)| {
            out.bytes(member);
            out.u64(score.to_bits());
        })
    }

    fn decode_head(input: &mut WireReader) -> Result<Self, Malformed> {
        Ok(if input.bool()? { Self::default() } else { Self(Form::Indexed(Box::default())) })
    }

    fn decode_part(&mut self, input: &mut WireReader) -> Result<(), Malformed> {
        let member = input.bytes()?;
        let score = f64::from_bits(input.u64()?);
        if score.is_nan() {
            return Err(Malformed("a score is not a number"));
        }
        self.place(member, score);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::Random;

    use super::*;

    #[test]
    fn packed_and_indexed_encodings_agree_and_survive_a_snapshot() {
        let mut random = Random::new(1);
        let mut sets = [usize::MAX, 8].map(|zset_entries| {
            (SortedSet::default(), Limits { zset_entries, ..Limits::default() })
        });
        for step in 0..2_000 {
            let member = random.below(400).to_string().into_bytes();
            let score = random.below(20) as f64;
            let [packed, indexed] = sets.each_mut().map(|(set, limits)| {
                let rank = set.rank(&member, score);
                match step % 16 {
                    0 => set.remove_range(rank..set.len().min(rank + 3)),
                    1 | 2 => set.remove(&member),
                    _ => set.insert(&member, score, *limits),
                }
                let by_name = set.partition_by_member(|other| other < member.as_slice());
                (rank, set.score(&member), set.partition_by_score(|other| other < score), by_name)
            });
            assert_eq!(packed, indexed, "step {step}");
        }
        for (set, _) in &sets {
            let mut frame = Frame::new(usize::MAX);
            set.encode_head(&mut frame.out);
            set.encode_parts(0, &mut frame);
            let bytes = frame.out.finish();
            let mut input = WireReader::new(&bytes);
            let mut copy = SortedSet::decode_head(&mut input).unwrap();
            while input.u8().is_ok() {
                copy.decode_part(&mut input).unwrap();
            }
            assert!(copy.iter().is_sorted_by_key(|(member, score)| (score, member)));
            assert!(copy.iter().rev().eq(sets[0].0.iter().rev()));
            assert!(copy.scan(0..copy.len()).eq(set.scan(0..set.len())));
            assert_eq!((copy.encoding(), copy.memory()), (set.encoding(), set.memory()));
        }
    }
}
