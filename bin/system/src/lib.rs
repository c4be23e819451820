//! Reads what Linux reports about the machine and this process.

pub mod cpus;
pub mod huge_pages;
pub mod ports;
pub mod process;
