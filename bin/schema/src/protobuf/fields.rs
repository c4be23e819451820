//! How the fields of a descriptor correspond to source: labels, type names, maps and JSON names.

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto};

use super::options::{flag, options_of};

/// The field's oneof, unless that only stands for `optional` in proto3.
pub(super) fn oneof_index(field: &FieldDescriptorProto) -> Option<usize> {
    field
        .oneof_index
        .filter(|_| !field.proto3_optional())
        .map(|index| index as usize)
}

pub(super) fn label(field: &FieldDescriptorProto, proto3: bool) -> Option<&'static str> {
    match field.label() {
        Label::Repeated => Some("repeated"),
        Label::Required => Some("required"),
        Label::Optional if oneof_index(field).is_some() => None,
        Label::Optional => (!proto3 || field.proto3_optional()).then_some("optional"),
    }
}

pub(super) fn type_name(field: &FieldDescriptorProto) -> String {
    match field.type_name() {
        "" => field.r#type().as_str_name()["TYPE_".len()..].to_lowercase(),
        name => name.to_owned(),
    }
}

pub(super) fn camel_case(name: &str, mut upper: bool) -> String {
    let mut text = String::new();
    for c in name.chars() {
        if c != '_' {
            text.push(if upper { c.to_ascii_uppercase() } else { c });
        }
        upper = c == '_';
    }
    text
}

/// Whether the parser generated the message for a `map<K, V>` field.
pub(super) fn is_generated_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry())
}

/// Includes entries that are spelled out, as Confluent prints them for a descriptor.
pub(super) fn is_entry(message: &DescriptorProto) -> bool {
    is_generated_entry(message) || flag(options_of!(message), "map_entry") == Some(true)
}

/// The key and the value of a well-formed map entry. `prost-reflect` panics on any other.
pub(super) fn entry_fields(message: &DescriptorProto) -> Option<[&FieldDescriptorProto; 2]> {
    let [key, value] = &message.field[..] else {
        return None;
    };
    let plain = |field: &FieldDescriptorProto| {
        field.label() == Label::Optional
            && field.r#type() != Type::Group
            && field.default_value.is_none()
    };
    let valid = (key.number(), value.number()) == (1, 2)
        && plain(key)
        && plain(value)
        && key.type_name.is_none()
        && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
        && message.nested_type.is_empty()
        && message.enum_type.is_empty()
        && message.extension.is_empty();
    valid.then_some([key, value])
}
