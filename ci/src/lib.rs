//! The deterministic simulation, and the fuzz targets.

pub mod fuzz;
pub mod sim;
