//! The outcome of a request apart from its response: whether the response has an error, or why there is no response.

use millrace_wire::{ErrorCode, WireError};

/// A response that may have an error somewhere.
pub(crate) trait HasError {
    fn first_error(&self) -> Option<i16>;

    fn has_error(&self) -> bool {
        self.first_error().is_some()
    }
}

/// False for the codes by which the classic group protocol tells a healthy member to join again.
pub(crate) fn is_failure(code: &i16) -> bool {
    ![
        ErrorCode::MemberIdRequired.code(),
        ErrorCode::RebalanceInProgress.code(),
    ]
    .contains(code)
}

/// Implements [`HasError`] from the paths to a response's error codes. Every field of a path but the last is a list:
/// `topics.partitions.error_code` is the code of any partition of any topic.
macro_rules! impl_has_error {
    (@any $value:expr, $code:ident) => {
        ($value.$code != 0).then_some($value.$code)
    };
    (@any $value:expr, $list:ident . $($rest:ident).+) => {
        $value.$list.iter().find_map(|item| impl_has_error!(@any item, $($rest).+))
    };
    ($response:ty: $($($field:ident).+),+) => {
        impl $crate::handlers::common::response::HasError for $response {
            fn first_error(&self) -> Option<i16> {
                None$(.or_else(|| impl_has_error!(@any self, $($field).+)))+
            }
        }
    };
}
pub(crate) use impl_has_error;

/// Why a request gets no response. The connection closes instead.
#[derive(Debug)]
pub(crate) enum NoResponse {
    Malformed(WireError),
    NotEncodable(WireError),
    /// A produce that wants no response failed, for this reason: the client has to find out somehow.
    UnacknowledgedFailed(&'static str),
}

impl From<WireError> for NoResponse {
    fn from(error: WireError) -> NoResponse {
        NoResponse::Malformed(error)
    }
}
