//! A set of node IDs or record IDs.

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Set(u8);

impl Set {
    pub const EMPTY: Set = Set(0);

    pub fn of(id: u8) -> Set {
        Set(1 << id)
    }

    /// All sets of the IDs below `count`.
    pub fn subsets(count: u8) -> impl Iterator<Item = Set> {
        (0..1 << count).map(Set)
    }

    pub fn contains(self, id: u8) -> bool {
        self.0 >> id & 1 == 1
    }

    pub fn insert(&mut self, id: u8) {
        self.0 |= 1 << id;
    }

    pub fn without(self, id: u8) -> Set {
        self.difference(Set::of(id))
    }

    pub fn union(self, other: Set) -> Set {
        Set(self.0 | other.0)
    }

    pub fn intersection(self, other: Set) -> Set {
        Set(self.0 & other.0)
    }

    pub fn difference(self, other: Set) -> Set {
        Set(self.0 & !other.0)
    }

    pub fn is_subset(self, other: Set) -> bool {
        self.difference(other).is_empty()
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    pub fn filter(self, keep: impl Fn(u8) -> bool) -> Set {
        self.iter().filter(|id| keep(*id)).collect()
    }

    pub fn iter(mut self) -> impl Iterator<Item = u8> {
        std::iter::from_fn(move || {
            let id = (!self.is_empty()).then(|| self.0.trailing_zeros() as u8)?;
            self = self.without(id);
            Some(id)
        })
    }
}

impl FromIterator<u8> for Set {
    fn from_iter<I: IntoIterator<Item = u8>>(ids: I) -> Set {
        ids.into_iter().map(Set::of).fold(Set::EMPTY, Set::union)
    }
}
