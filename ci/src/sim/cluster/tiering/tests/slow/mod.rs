//! The scenarios of `ci/test --full`.

mod costs;
mod leaders;
mod oracle;
mod reads;
mod restores;
mod retention;
mod settings;
mod transactions;
mod uploads;
