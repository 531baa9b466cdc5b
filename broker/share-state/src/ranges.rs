//! A map from ranges of offsets to values.

use std::ops::Range;

/// Sorted ranges that do not overlap. Adjacent ranges have different values, so equal contents
/// have equal representations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeMap<V>(Vec<(Range<i64>, V)>);

impl<V> Default for RangeMap<V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<V: Copy + PartialEq> RangeMap<V> {
    /// Appends a range, which must not start before [`Self::end`]. Ignores an empty range.
    pub fn push(&mut self, range: Range<i64>, value: V) {
        if range.is_empty() {
            return;
        }
        assert!(self.end().is_none_or(|end| end <= range.start), "ranges are pushed in order");
        match self.0.last_mut() {
            Some((last, same)) if last.end == range.start && *same == value => last.end = range.end,
            _ => self.0.push((range, value)),
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The offset after the last range.
    pub fn end(&self) -> Option<i64> {
        self.0.last().map(|(range, _)| range.end)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Range<i64>, V)> {
        self.0.iter().cloned()
    }

    /// The number of offsets whose value `matches`.
    pub fn count(&self, matches: impl Fn(V) -> bool) -> i64 {
        let lengths = self.iter().filter(|it| matches(it.1)).map(|(it, _)| it.end - it.start);
        lengths.fold(0, i64::saturating_add)
    }

    /// Splits `range` into pieces with one value each. A piece that the map lacks has `None`.
    pub fn pieces(&self, range: Range<i64>) -> impl Iterator<Item = (Range<i64>, Option<V>)> {
        let mut rest = &self.0[self.0.partition_point(|(it, _)| it.end <= range.start)..];
        let mut at = range.start;
        std::iter::from_fn(move || {
            if at >= range.end {
                return None;
            }
            let (end, value) = match rest {
                [(next, _), ..] if at < next.start => (next.start, None),
                [(next, value), later @ ..] => {
                    rest = later;
                    (next.end, Some(*value))
                }
                [] => (range.end, None),
            };
            let start = std::mem::replace(&mut at, end.min(range.end));
            Some((start..at, value))
        })
    }

    /// Gives each offset of `changes` the value that `combine` computes from its old value and its
    /// change. Takes linear time.
    pub fn overlay<W: Copy + PartialEq>(
        &mut self,
        changes: &RangeMap<W>,
        mut combine: impl FnMut(Option<V>, W) -> V,
    ) {
        if changes.is_empty() {
            return;
        }
        let mut merged = Self(Vec::with_capacity(self.len() + changes.len()));
        for (range, change) in changes.pieces(i64::MIN..i64::MAX) {
            for (piece, old) in self.pieces(range) {
                if let Some(value) = change.map(|change| combine(old, change)).or(old) {
                    merged.push(piece, value);
                }
            }
        }
        *self = merged;
    }

    /// Converts each value, and drops the ranges for which `convert` returns `None`.
    pub fn filter_map<W: Copy + PartialEq>(
        &self,
        mut convert: impl FnMut(V) -> Option<W>,
    ) -> RangeMap<W> {
        self.iter().filter_map(|(range, value)| Some((range, convert(value)?))).collect()
    }

    /// Removes all offsets outside `range`.
    pub fn restrict(&mut self, range: Range<i64>) {
        self.0.retain_mut(|(it, _)| {
            *it = it.start.max(range.start)..it.end.min(range.end);
            it.start < it.end
        });
    }
}

/// Collects sorted ranges; see [`RangeMap::push`].
impl<V: Copy + PartialEq> FromIterator<(Range<i64>, V)> for RangeMap<V> {
    fn from_iter<I: IntoIterator<Item = (Range<i64>, V)>>(ranges: I) -> Self {
        let mut map = Self::default();
        ranges.into_iter().for_each(|(range, value)| map.push(range, value));
        map
    }
}
