//! Owns the APIs of settings: those of topics, brokers and groups, and the levels of loggers.
//! Does not know which settings there are: the metadata does.
//! Invariant: a resource is changed as a whole or not at all.

pub(crate) mod alter_configs;
pub(crate) mod broker_loggers;
pub(crate) mod describe_configs;
pub(crate) mod incremental_alter_configs;
pub(crate) mod list_config_resources;
mod node_report;
pub(crate) mod resource;
