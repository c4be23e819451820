//! The files of a shard: its [`journal`], the [`log`] of each partition, and the [`checkpoint`] from which recovery starts.

// No future leaves its shard, so none needs to be `Send`.
#![allow(async_fn_in_trait)]

pub mod checkpoint;
pub mod data_dirs;
pub mod journal;
pub mod log;
pub mod log_bounds;
pub mod manifest;
pub mod rate_limits;
pub mod requests;
pub mod response_memory;
