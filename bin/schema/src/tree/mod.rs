//! A JSON tree for Avro and JSON Schema. Unlike `serde_json::Value`, the tree keeps the order of keys and exact numbers.

pub(crate) mod read;
pub(crate) mod write;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

const EXCERPT_CHARS_MAX: usize = 120;

/// `N` is a format's representation of numbers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Json<N> {
    Null,
    Bool(bool),
    Number(N),
    String(Arc<str>),
    Array(Arc<[Json<N>]>),
    Object(Arc<Object<N>>),
}

#[derive(Debug, PartialEq)]
pub(crate) struct Member<N> {
    pub(crate) name: Arc<str>,
    pub(crate) value: Json<N>,
}

/// Dereferences to its members, sorted by name. The names are distinct.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Object<N> {
    sorted: Box<[Member<N>]>,
    /// Indexes into `sorted`, in the order of insertion.
    order: Box<[usize]>,
}

impl<N> Json<N> {
    pub(crate) fn members(&self) -> &[Member<N>] {
        self.as_object().map_or(&[], |object| &object.sorted)
    }

    pub(crate) fn items(&self) -> &[Self] {
        match self {
            Self::Array(items) => items,
            _ => &[],
        }
    }

    pub(crate) fn as_object(&self) -> Option<&Object<N>> {
        match self {
            Self::Object(object) => Some(object),
            _ => None,
        }
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        self.as_object()?.get(name)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }
}

impl<N> Object<N> {
    pub(crate) fn get(&self, name: &str) -> Option<&Json<N>> {
        let found = self
            .sorted
            .binary_search_by(|member| (*member.name).cmp(name));
        Some(&self.sorted[found.ok()?].value)
    }

    /// The names and values in the order of insertion.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&Arc<str>, &Json<N>)> {
        self.order.iter().map(|index| {
            let Member { name, value } = &self.sorted[*index];
            (name, value)
        })
    }
}

impl<N> Deref for Object<N> {
    type Target = [Member<N>];

    fn deref(&self) -> &Self::Target {
        &self.sorted
    }
}

impl<N> FromIterator<(Arc<str>, Json<N>)> for Object<N> {
    fn from_iter<I: IntoIterator<Item = (Arc<str>, Json<N>)>>(entries: I) -> Self {
        let mut builder = ObjectBuilder(BTreeMap::new());
        for (name, value) in entries {
            builder.insert(name, value);
        }
        builder.build()
    }
}

/// Each name's position and value.
struct ObjectBuilder<N>(BTreeMap<Arc<str>, (usize, Json<N>)>);

impl<N> ObjectBuilder<N> {
    /// Returns whether the name is new. As in Jackson, a repeated name keeps its first position and its last value.
    fn insert(&mut self, name: Arc<str>, value: Json<N>) -> bool {
        let next = self.0.len();
        let entry = self.0.entry(name).or_insert((next, Json::Null));
        entry.1 = value;
        entry.0 == next
    }

    fn build(self) -> Object<N> {
        let mut order = vec![0; self.0.len()].into_boxed_slice();
        let mut sorted = Vec::with_capacity(order.len());
        for (name, (position, value)) in self.0 {
            order[position] = sorted.len();
            sorted.push(Member { name, value });
        }
        Object {
            sorted: sorted.into(),
            order,
        }
    }
}

/// Shortens user input for a message.
pub(crate) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
