//! What the metadata, the coordinators and storage share.

pub mod capacity;
pub mod error;
pub mod id_text;
pub mod injected_bug;
pub mod streams_config;
pub mod unreadable;
