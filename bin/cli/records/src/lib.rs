//! `millrace produce` and `millrace consume`. They handle every record, so unlike the other subcommands they are always optimized.

pub mod consume;
mod lines;
pub mod produce;
pub mod reader;
mod schemas;
