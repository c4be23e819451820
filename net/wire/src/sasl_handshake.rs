//! The SaslHandshake request (key 17) and its response, versions 0 and 1.
//! No version is flexible.
use super::schema::wire_struct;
use super::values::Str;

wire_struct! {
    /// Names the mechanism by which a client logs in. After version 0 its tokens come without any header.
    pub struct SaslHandshakeRequest, versions 0..=1, flexible 2 {
        mechanism: Str => 0..;
    }
}

wire_struct! {
    /// Lists the mechanisms that are enabled.
    pub struct SaslHandshakeResponse, versions 0..=1, flexible 2 {
        error_code: i16 => 0..;
        mechanisms: Vec<Str> => 0..;
    }
}
