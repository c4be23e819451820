//! Errors in encoding and decoding messages. For the error codes inside messages, see `error_code`.
use super::foreign::Foreign;
use thiserror::Error;

/// Why a message could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WireError {
    /// Fewer bytes are left than the next field needs.
    #[error("truncated: {needed} bytes needed, {remaining} left")]
    Truncated { needed: usize, remaining: usize },
    /// A length or count below -1, or -1 where null has no meaning.
    #[error("length {length} is negative")]
    NegativeLength { length: i64 },
    /// The remaining bytes cannot hold this many elements.
    #[error("{count} elements claimed with {remaining} bytes left")]
    CountTooLarge { count: usize, remaining: usize },
    /// The decoded form would take more memory than its input justifies.
    #[error("decoding needs {needed} more bytes of memory, but only {allowed} are allowed")]
    MemoryLimit { needed: usize, allowed: usize },
    /// A variable-length integer does not end, or does not fit its type.
    #[error("variable-length integer does not fit {bits} bits")]
    VarintOverflow { bits: u32 },
    /// A string is not UTF-8.
    #[error("string is not valid UTF-8")]
    InvalidUtf8,
    /// Null in a version of the message that forbids it.
    #[error("{field} is null, which version {version} forbids")]
    UnexpectedNull { field: &'static str, version: i16 },
    /// The nullable-struct marker is neither absent nor present.
    #[error("invalid marker {marker} for a nullable struct")]
    InvalidMarker { marker: i8 },
    /// A tagged field does not have the size it declared.
    #[error("tagged field {tag} leaves {unread} bytes unread")]
    TaggedFieldSize { tag: u32, unread: usize },
    /// Bytes are left after a complete message.
    #[error("{unread} bytes after the end of the message")]
    TrailingBytes { unread: usize },
    /// The codec has no such version of this message.
    #[error("{message} has no version {version}")]
    UnsupportedVersion { message: &'static str, version: i16 },
    /// The API key is not one the codec knows.
    #[error("unknown api key {key}")]
    UnknownApiKey { key: i16 },
    /// This version cannot carry a field that has a value and must not be lost.
    #[error("version {version} of {message} cannot carry {field}")]
    FieldNotInVersion {
        message: &'static str,
        field: &'static str,
        version: i16,
    },
    /// A value is longer than its length field can express.
    #[error("length {length} exceeds the maximum of {max}")]
    TooLong { length: usize, max: usize },
    /// Another protocol begins in place of the size prefix.
    #[error("the data looks like {0}")]
    Foreign(Foreign),
    /// The size prefix of a frame is negative.
    #[error("frame size {size} is negative")]
    FrameNegative { size: i32 },
    /// The size prefix of a frame exceeds the configured cap.
    #[error("frame of {size} bytes exceeds the limit of {max}")]
    FrameTooLarge { size: usize, max: usize },
    /// A response has another correlation id than its request.
    #[error("correlation id {got}, expected {expected}")]
    CorrelationMismatch { expected: i32, got: i32 },
}
