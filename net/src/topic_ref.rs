//! How a Fetch request refers to a topic: by name or, in later versions, by ID.
//!
//! An [`OwnedTopicRef`] must hash like the [`TopicRef`] that it was made from.

use millrace_types::TopicId;
use millrace_wire::Str;
use std::sync::Arc;
use uuid::Uuid;

/// First version that identifies topics by ID.
pub(crate) const ID_VERSION_MIN: i16 = 13;

/// A topic as a request names it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum TopicRef<'a> {
    Name(&'a str),
    Id(TopicId),
}

impl<'a> TopicRef<'a> {
    /// Reads the name or the id, whichever a request of this version has.
    pub(crate) fn of(name: &'a Str, id: &Uuid, version: i16) -> TopicRef<'a> {
        if version < ID_VERSION_MIN {
            TopicRef::Name(name)
        } else {
            TopicRef::Id(TopicId(id.into_bytes()))
        }
    }
}

/// An owned [`TopicRef`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum OwnedTopicRef {
    Name(Arc<str>),
    Id(TopicId),
}

impl OwnedTopicRef {
    pub(crate) fn as_topic_ref(&self) -> TopicRef<'_> {
        match self {
            OwnedTopicRef::Name(name) => TopicRef::Name(name),
            OwnedTopicRef::Id(id) => TopicRef::Id(*id),
        }
    }
}

impl From<TopicRef<'_>> for OwnedTopicRef {
    fn from(topic: TopicRef<'_>) -> OwnedTopicRef {
        match topic {
            TopicRef::Name(name) => OwnedTopicRef::Name(name.into()),
            TopicRef::Id(id) => OwnedTopicRef::Id(id),
        }
    }
}
