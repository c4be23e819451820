//! Macros that dispatch a call to the real runtime or to the simulator. Without the feature `sim` they expand to the
//! real call alone.

/// `sim_or_real!(|core| simulated, real)` evaluates `simulated` if this thread runs a simulation, and `real` otherwise.
#[cfg(feature = "sim")]
macro_rules! sim_or_real {
    (|$core:pat_param| $sim:expr, $real:expr) => {
        match $crate::sim::current() {
            Some($core) => $sim,
            None => $real,
        }
    };
}

#[cfg(not(feature = "sim"))]
macro_rules! sim_or_real {
    (|$core:pat_param| $sim:expr, $real:expr) => {
        $real
    };
}

/// `delegate!(value, Enum, |inner| body)` evaluates `body` for the content of `Enum::Real` or `Enum::Sim`.
macro_rules! delegate {
    ($value:expr, $enum:ident, |$inner:ident| $body:expr) => {
        match $value {
            $enum::Real($inner) => $body,
            #[cfg(feature = "sim")]
            $enum::Sim($inner) => $body,
        }
    };
}

pub(super) use {delegate, sim_or_real};
