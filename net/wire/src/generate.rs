//! Random messages for tests. `wire_struct!` implements [`Generate`] for every struct, and the test implements it for
//! integers, strings, arrays and the other field types.

/// A source of random decisions.
pub trait Generator {
    /// Whether the next field keeps its default although the version carries the field.
    fn keeps_default(&mut self) -> bool;
}

/// A type with random values. The generator is a parameter so that a test may implement this for foreign types, and so
/// that only that test compiles the implementations to machine code.
pub trait Generate<G> {
    /// A random value that can be encoded in `version`. Fields that the version lacks have their defaults.
    fn generate(generator: &mut G, version: i16) -> Self;
}
