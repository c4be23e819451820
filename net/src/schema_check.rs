//! The interface between the produce path and the schema registry.

use millrace_engine::api::Broker;
use millrace_meta::Topic;
use millrace_records::schema_tags::TagUse;
use std::future::Future;
use std::pin::Pin;

/// The invalid records of a batch, by index and with the reason. An error says why the registry cannot tell.
pub type SchemaVerdict = Result<Vec<(i32, String)>, String>;

/// Decides whether a topic accepts the schema IDs of a batch.
pub trait SchemaChecker {
    fn check<'a>(
        &'a self,
        engine: &'a Broker,
        topic: &'a Topic,
        tags: &'a [TagUse],
    ) -> Pin<Box<dyn Future<Output = SchemaVerdict> + 'a>>;
}
