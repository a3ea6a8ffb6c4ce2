//! A small cache that evicts its oldest entry. The entries are stored inline. On a server with
//! thousands of connections, following a pointer to them would usually cause a CPU cache miss.

pub(crate) struct Recent<T, const N: usize> {
    things: [Option<T>; N],
    oldest: usize,
}

impl<T, const N: usize> Default for Recent<T, N> {
    fn default() -> Self {
        Self { things: [const { None }; N], oldest: 0 }
    }
}

impl<T, const N: usize> Recent<T, N> {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.things.iter().flatten()
    }

    pub(crate) fn push(&mut self, thing: T) {
        self.things[self.oldest] = Some(thing);
        self.oldest = (self.oldest + 1) % N;
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pushing_past_capacity_evicts_the_oldest_item() {
        let mut recent = Recent::<_, 2>::default();
        assert_eq!(recent.iter().count(), 0);
        (1..=3).for_each(|thing| recent.push(thing));
        assert_eq!(recent.iter().copied().collect::<Vec<_>>(), [3, 2]);
        recent.clear();
        assert_eq!(recent.iter().count(), 0);
    }
}
