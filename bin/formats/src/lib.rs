//! Records and escapes as text, for the command line and the HTTP servers.

pub mod escapes;
pub mod record;
