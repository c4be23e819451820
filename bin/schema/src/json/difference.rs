//! The incompatible differences between two schemas, and their messages.

use super::shape::Shape;

const OPEN_ADVICE: &str = "set `compatibilityPolicy` to LENIENT for the subject, or use \
    `\"additionalProperties\": false` from its first version on";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Policy {
    Strict,
    Lenient,
}

/// Variant names are Confluent's type tokens. Those of one word follow their keyword, as in `MAX_LENGTH_ADDED`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    TypeChanged,
    TypeNarrowed,
    Added,
    Increased,
    Decreased,
    Changed,
    Expanded,
    Removed,
    Narrowed,
    SchemaAdded,
    EnumArrayNarrowed,
    EnumArrayChanged,
    NotTypeExtended,
    CombinedTypeChanged,
    CombinedTypeSubschemasChanged,
    ProductTypeExtended,
    SumTypeNarrowed,
    RequiredAttributeAdded,
    RequiredPropertyAddedToUnopenContentModel,
    RequiredPropertyAddedToOpenContentModel,
    RequiredPropertyWithDefaultAddedToOpenContentModel,
    OptionalPropertyAddedToOpenContentModel,
    PropertyRemovedFromClosedContentModel,
    PropertyAddedNotCoveredByPartiallyOpenContentModel,
    PropertyRemovedNotCoveredByPartiallyOpenContentModel,
    ItemAddedToOpenContentModel,
    ItemRemovedFromClosedContentModel,
    ItemAddedNotCoveredByPartiallyOpenContentModel,
    ItemRemovedNotCoveredByPartiallyOpenContentModel,
    DependencyArrayAdded,
    DependencyArrayExtended,
    DependencyArrayChanged,
    DependencySchemaAdded,
}

impl Change {
    pub(super) fn is_lenient(self, keyword: &str) -> bool {
        match self {
            Self::Removed | Self::Narrowed => keyword.ends_with("Properties"),
            Self::RequiredPropertyWithDefaultAddedToOpenContentModel
            | Self::OptionalPropertyAddedToOpenContentModel
            | Self::PropertyRemovedFromClosedContentModel
            | Self::PropertyAddedNotCoveredByPartiallyOpenContentModel
            | Self::PropertyRemovedNotCoveredByPartiallyOpenContentModel => true,
            _ => false,
        }
    }

    fn token(self, keyword: &str) -> String {
        let mut name = format!("{self:?}");
        if name.matches(char::is_uppercase).count() == 1 {
            // The tokens predate draft 2020-12, which renamed this keyword.
            name.insert_str(
                0,
                if keyword == "items" {
                    "additionalItems"
                } else {
                    keyword
                },
            );
        }
        let mut token = String::new();
        for letter in name.chars() {
            if letter.is_uppercase() && !token.is_empty() {
                token.push('_');
            }
            token.push(letter.to_ascii_uppercase());
        }
        token
    }

    pub(super) fn message(self, writer: Shape, reader: Shape, keyword: &str, name: &str) -> String {
        let show = |shape: Shape| match shape.node.get(keyword) {
            Some(value) => value.excerpt(),
            None if keyword.is_empty() => shape.kind.name().into(),
            None => "the default".into(),
        };
        let path = reader.graph.path_below(reader.node, keyword, name);
        format!(
            "{path}: {} ({})",
            self.explain(&show(writer), &show(reader)),
            self.token(keyword)
        )
    }

    fn explain(self, writer: &str, reader: &str) -> String {
        match self {
            Self::TypeChanged | Self::Changed | Self::CombinedTypeChanged => {
                format!("the reader has {reader} where the writer has {writer}")
            }
            Self::TypeNarrowed => {
                "the reader accepts only integers, but the writer allows any number".into()
            }
            Self::Added => {
                format!("the reader sets {reader}, and the writer has no such constraint")
            }
            Self::Increased => {
                format!("the reader raises the writer's {writer} to {reader}")
            }
            Self::Decreased => {
                format!("the reader lowers the writer's {writer} to {reader}")
            }
            Self::Expanded => {
                format!("the reader's {reader} rejects some multiples of the writer's {writer}")
            }
            Self::Removed => "the reader forbids undeclared content that the writer allows".into(),
            Self::Narrowed => {
                "the reader restricts undeclared content that the writer leaves unrestricted".into()
            }
            Self::SchemaAdded => "the reader restricts the items, and the writer does not".into(),
            Self::EnumArrayNarrowed => {
                format!("the reader's {reader} omits values of the writer's {writer}")
            }
            Self::EnumArrayChanged => {
                format!("the reader's {reader} does not cover the writer's {writer}")
            }
            Self::NotTypeExtended => "the reader excludes values that the writer allows".into(),
            Self::CombinedTypeSubschemasChanged => {
                "not every alternative or constraint of the writer has a compatible one in \
                 the reader"
                    .into()
            }
            Self::ProductTypeExtended => {
                "the reader combines more constraints than the writer".into()
            }
            Self::SumTypeNarrowed => "the reader has fewer alternatives than the writer".into(),
            Self::RequiredAttributeAdded => {
                "the reader requires a property that the writer may omit; keep it optional or \
                 give it a `default`"
                    .into()
            }
            Self::RequiredPropertyAddedToUnopenContentModel => {
                "the reader requires a property that the writer does not declare; make it \
                 optional or give it a `default`"
                    .into()
            }
            Self::RequiredPropertyAddedToOpenContentModel => {
                format!(
                    "the reader requires a property that the writer may omit or fill with any \
                 value; make it optional or give it a `default`, and {OPEN_ADVICE}"
                )
            }
            Self::RequiredPropertyWithDefaultAddedToOpenContentModel
            | Self::OptionalPropertyAddedToOpenContentModel => {
                format!(
                    "the reader adds a property that the writer's open object may already fill \
                 with any value; {OPEN_ADVICE}"
                )
            }
            Self::PropertyRemovedFromClosedContentModel => {
                "the reader no longer allows a property of the writer; keep it as an optional \
                 property"
                    .into()
            }
            Self::PropertyAddedNotCoveredByPartiallyOpenContentModel => {
                "the reader adds a property that rejects values which the writer allows under \
                 that name"
                    .into()
            }
            Self::PropertyRemovedNotCoveredByPartiallyOpenContentModel => {
                "the reader drops a property of the writer, and its schema for undeclared \
                 properties does not cover it"
                    .into()
            }
            Self::ItemAddedToOpenContentModel => {
                "the reader restricts a position at which the writer allows any value".into()
            }
            Self::ItemRemovedFromClosedContentModel => {
                "the reader no longer allows an item that the writer declares".into()
            }
            Self::ItemAddedNotCoveredByPartiallyOpenContentModel => {
                "the reader adds an item that rejects values which the writer allows at that \
                 position"
                    .into()
            }
            Self::ItemRemovedNotCoveredByPartiallyOpenContentModel => {
                "the reader drops an item of the writer, and its schema for further items \
                 does not cover it"
                    .into()
            }
            Self::DependencyArrayAdded => {
                "the reader requires other properties along with this one, and the writer \
                 does not"
                    .into()
            }
            Self::DependencyArrayExtended => {
                "the reader requires more properties along with this one than the writer".into()
            }
            Self::DependencyArrayChanged => {
                "the reader requires different properties along with this one than the writer"
                    .into()
            }
            Self::DependencySchemaAdded => {
                "the reader applies a schema when this property is present, and the writer \
                 does not"
                    .into()
            }
        }
    }
}
