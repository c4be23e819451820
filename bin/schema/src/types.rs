//! The interface that the schema formats share, and their limits.

/// The text of one schema. Its record in `_schemas` must also fit that topic's `max.message.bytes`.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// A schema together with all that it references, directly or not.
pub const CLOSURE_BYTES_MAX: usize = 4 << 20;
pub const REFERENCES_MAX: usize = 256;
/// Nested brackets in a schema's text, and nested values in a record.
pub const NESTING_MAX: usize = 100;
/// The differences that one comparison reports.
pub const DIFFERENCES_MAX: usize = 20;
/// The JSON of one decoded record.
pub const DECODED_BYTES_MAX: usize = 16 << 20;
/// The stack that a thread needs to handle any schema within these limits.
pub const STACK_BYTES: usize = 16 << 20;

/// Why a schema or a record is invalid, or exceeds a limit. The text is for users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SchemaError(pub String);

pub(crate) type Result<T, E = SchemaError> = std::result::Result<T, E>;

pub(crate) fn fail<T>(text: impl Into<String>) -> Result<T> {
    Err(SchemaError(text.into()))
}

/// A referenced schema. Lists of these have the transitive references, each after those that it needs.
#[derive(Clone, Debug)]
pub struct Dependency {
    /// A type name (Avro), a URI (JSON Schema) or an import path (Protobuf).
    pub name: String,
    pub text: std::sync::Arc<str>,
}

/// What a field takes, for input without types. The default stands for an unknown field.
#[derive(Clone, Copy, Debug, Default)]
pub struct FieldType {
    pub kind: FieldKind,
    pub is_nullable: bool,
    /// The field may be omitted.
    pub is_optional: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldKind {
    /// An Avro decimal that can be given only as its bytes.
    OpaqueDecimal,
    /// Days since 1970.
    Date,
    /// Time since 1970, in a unit with this many decimal places of a second.
    Timestamp(usize),
    /// The same without a time zone.
    LocalTimestamp(usize),
    Integer,
    /// An Avro decimal of this scale.
    Decimal(usize),
    /// Any other number, a boolean, an array or an object.
    Json,
    /// Sorts last, so that a union with strings takes its input unchanged.
    #[default]
    Text,
}

impl FieldKind {
    /// Whether text such as `12` stands for a number.
    pub fn takes_numbers(self) -> bool {
        !matches!(self, Self::OpaqueDecimal | Self::Date | Self::Text)
    }

    /// Whether `1.234` may be a value, rather than only `1234` with a separator of thousands.
    pub fn holds_thousandths(self) -> bool {
        matches!(self, Self::Decimal(3..) | Self::Json)
    }
}

/// A parsed schema. No method panics, reads a file or opens a connection, and each takes bounded time and memory.
pub trait ParsedSchema: Send + Sync {
    /// Accepts whatever another registry may have stored.
    fn parse(text: &str, dependencies: &[Dependency]) -> Result<Self>
    where
        Self: Sized;

    /// The names under which `RecordNameStrategy` registers the schema. Needs no references, and at most 1 MiB of stack.
    fn record_names(text: &str) -> Result<Vec<String>>
    where
        Self: Sized;

    /// The further checks that a new schema must pass.
    fn validate(&self) -> Result<()>;

    /// The text that is stored and compared. Parsing it again gives the same text.
    fn canonical(&self) -> String;

    /// The canonical text for `normalize=true`.
    fn normalized(&self) -> String;

    /// The text for a `format` parameter in lower case; `None` for the canonical text.
    fn formatted(&self, format: &str) -> Option<String>;

    /// Why this schema cannot read what `writer` wrote; empty if it can.
    fn incompatibilities(&self, writer: &Self) -> Result<Vec<String>>
    where
        Self: Sized;

    /// Converts the bytes that follow the schema ID to JSON on one line.
    fn decode(&self, payload: &[u8]) -> Result<String>;

    /// Describes a top-level field of the records that `encode` takes.
    fn field_type(&self, name: &str, message: Option<&str>) -> Result<FieldType>;

    /// What an entire key or value takes; `None` if the schema declares no type.
    fn root_kind(&self) -> Result<Option<FieldKind>>;

    /// The inverse of `decode`. `message` selects a Protobuf message other than the first.
    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>>;
}
