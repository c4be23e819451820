//! Prints a file as .proto source in Confluent's layout.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};

use super::fields::{
    camel_case, entry_fields, is_entry, is_generated_entry, label, oneof_index, type_name,
};
use super::layout::{block, float, list, name, option_name, option_value};
use super::lexer::{quote, unescape};
use super::options::options_of;
use super::{Result, fail, invalid, qualify};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Style {
    Canonical,
    /// Omits the JSON names that a compiler fills in.
    Descriptor,
    /// Also sorts everything but types, whose order the message indexes depend on.
    Normalized,
    /// Omits extensions, and custom options other than Confluent's.
    IgnoreExtensions,
}

pub(super) fn print(file: &FileDescriptorProto, style: Style) -> Result<String> {
    Printer {
        style,
        proto3: file.syntax() == "proto3",
    }
    .file(file)
}

struct Printer {
    style: Style,
    proto3: bool,
}

/// A file or a message, with its messages that no map or group field has printed so far.
struct Scope<'a> {
    name: String,
    pending: HashMap<&'a str, &'a DescriptorProto>,
}

impl<'a> Scope<'a> {
    fn new(name: String, messages: &'a [DescriptorProto]) -> Result<Self> {
        let mut pending = HashMap::new();
        for message in messages {
            if pending.insert(message.name(), message).is_some() {
                return fail(format!(
                    "\"{}\" is defined twice",
                    qualify(&name, message.name())
                ));
            }
        }
        Ok(Self { name, pending })
    }
}

impl Printer {
    fn order<T, K: Ord>(
        &self,
        items: impl IntoIterator<Item = T>,
        key: impl FnMut(&T) -> K,
    ) -> Vec<T> {
        let mut items: Vec<_> = items.into_iter().collect();
        if self.style == Style::Normalized {
            items.sort_by_cached_key(key);
        }
        items
    }

    fn file(&self, file: &FileDescriptorProto) -> Result<String> {
        let mut text = String::new();
        if self.proto3 || !(file.syntax().is_empty() || self.style == Style::Normalized) {
            text += &format!("syntax = {};\n", quote(file.syntax()));
        }
        if !file.package().is_empty() {
            text += &format!("package {};\n", name(file.package())?);
        }
        let mut scope = Scope::new(file.package().to_owned(), &file.message_type)?;
        let extends = self.extends(&file.extension, &mut scope)?;
        let sections = [
            self.imports(file),
            self.option_statements(options_of!(file))?,
            self.types(&file.message_type, &file.enum_type, &scope)?,
            extends,
            file.service
                .iter()
                .map(|service| self.service(service))
                .collect::<Result<_>>()?,
        ];
        for section in sections.iter().filter(|section| !section.is_empty()) {
            text.extend(["\n", section]);
        }
        Ok(text)
    }

    fn imports(&self, file: &FileDescriptorProto) -> String {
        // Older Java clients cannot parse `weak`, which does not affect records.
        let public: HashSet<_> = file.public_dependency.iter().collect();
        let imports = (0..)
            .zip(&file.dependency)
            .map(|(index, path)| (public.contains(&index), path));
        let mut imports = self.order(imports, |import| import.1);
        imports.sort_by_key(|import| import.0);
        imports.dedup();
        let mut text = String::new();
        for (public, path) in imports {
            text.extend([
                "import ",
                if public { "public " } else { "" },
                &quote(path),
                ";\n",
            ]);
        }
        text
    }

    fn types(
        &self,
        messages: &[DescriptorProto],
        enums: &[EnumDescriptorProto],
        scope: &Scope,
    ) -> Result<String> {
        let mut text = String::new();
        for message in messages {
            if scope.pending.contains_key(message.name()) {
                text += &self.message(
                    &format!("message {}", name(message.name())?),
                    message,
                    &scope.name,
                )?;
            }
        }
        for enumeration in enums {
            text += &self.enumeration(enumeration)?;
        }
        Ok(text)
    }

    fn message(&self, head: &str, message: &DescriptorProto, outer: &str) -> Result<String> {
        let scope = &mut Scope::new(qualify(outer, message.name()), &message.nested_type)?;
        let mut plain = Vec::new();
        let mut oneofs: Vec<_> = message
            .oneof_decl
            .iter()
            .map(|oneof| (oneof, Vec::new()))
            .collect();
        for field in self.order(&message.field, |field| field.number()) {
            match oneof_index(field).map(|index| oneofs.get_mut(index)) {
                None => plain.push(field),
                Some(Some(oneof)) => oneof.1.push(field),
                Some(None) => {
                    return fail(format!(
                        "field \"{}\" is in an undeclared oneof",
                        field.name()
                    ));
                }
            }
        }
        oneofs.retain(|oneof| !oneof.1.is_empty());
        let mut oneof_text = String::new();
        for (oneof, members) in self.order(oneofs, |oneof| oneof.1[0].number()) {
            let [fields, groups] = self.fields(&members, scope)?;
            let sections = [self.option_statements(options_of!(oneof))?, fields, groups];
            oneof_text += &block(&format!("oneof {}", name(oneof.name())?), &sections)?;
        }
        let [fields, groups] = self.fields(&plain, scope)?;
        let reserved = message
            .reserved_range
            .iter()
            .map(|range| (range.start(), inclusive(range.end())));
        let sections = [
            self.reserved(reserved, FIELD_NUMBER_MAX, &message.reserved_name),
            self.option_statements(options_of!(message))?,
            fields,
            oneof_text,
            groups,
            self.extension_ranges(message)?,
            self.extends(&message.extension, scope)?,
            self.types(&message.nested_type, &message.enum_type, scope)?,
        ];
        block(head, &sections)
    }

    /// The text of the ordinary fields, and that of the groups.
    fn fields(&self, fields: &[&FieldDescriptorProto], scope: &mut Scope) -> Result<[String; 2]> {
        let mut texts = [String::new(), String::new()];
        for field in fields {
            texts[usize::from(field.r#type() == Type::Group)] += &self.field(field, scope)?;
        }
        Ok(texts)
    }

    fn field(&self, field: &FieldDescriptorProto, scope: &mut Scope) -> Result<String> {
        let label = label(field, self.proto3).map_or(String::new(), |label| format!("{label} "));
        let tail = format!("= {}{}", field.number(), self.field_options(field)?);
        let local = field.type_name().rsplit('.').next().unwrap_or_default();
        if field.r#type() == Type::Group {
            let Some(group) = scope.pending.remove(local) else {
                return fail(format!(
                    "group \"{}\" has no message of its own",
                    field.name()
                ));
            };
            return self.message(
                &format!("{label}group {} {tail}", name(local)?),
                group,
                &scope.name,
            );
        }
        let entry = scope
            .pending
            .get(local)
            .filter(|entry| self.is_map(field, entry, &scope.name));
        let kind = match entry.and_then(|entry| entry_fields(entry)) {
            Some([key, value]) => {
                scope.pending.remove(local);
                format!("map<{}, {}>", type_name(key), type_name(value))
            }
            None => label + name(&type_name(field))?,
        };
        Ok(format!("{kind} {} {tail};\n", name(field.name())?))
    }

    /// Entries that are spelled out count in message indexes, so only normalization turns them into `map`.
    fn is_map(&self, field: &FieldDescriptorProto, entry: &DescriptorProto, scope: &str) -> bool {
        if self.style != Style::Normalized {
            return is_generated_entry(entry) && field.r#type() == Type::Message;
        }
        field.label() == Label::Repeated
            && field.type_name() == format!(".{scope}.{}Entry", camel_case(field.name(), true))
            && is_entry(entry)
    }

    fn field_options(&self, field: &FieldDescriptorProto) -> Result<String> {
        let mut options = self.options(options_of!(field))?;
        if options
            .iter()
            .any(|option| option.starts_with("default ") || option.starts_with("json_name "))
        {
            return fail(format!("field \"{}\" sets an option twice", field.name()));
        }
        // These two come last in every style, so that normalized text is also canonical.
        if let Some(value) = &field.default_value {
            let value = default_value(field, value).map_err(|error| {
                invalid(format!("default of field \"{}\": {error}", field.name()))
            })?;
            options.push(format!("default = {value}"));
        }
        if let Some(json_name) = &field.json_name {
            let as_written = matches!(self.style, Style::Canonical | Style::IgnoreExtensions);
            if as_written || *json_name != camel_case(field.name(), false) {
                options.push(format!("json_name = {}", quote(json_name)));
            }
        }
        self.option_list(options)
    }

    fn reserved(
        &self,
        ranges: impl Iterator<Item = (i32, i32)>,
        max: i32,
        names: &[String],
    ) -> String {
        let ranges = self
            .order(ranges, |range| *range)
            .into_iter()
            .map(|(first, last)| range(first, last, max));
        let names = self.order(names, |name| *name).into_iter().map(quote);
        ranges.chain(names).fold(String::new(), |text, item| {
            text + "reserved " + &item + ";\n"
        })
    }

    fn extension_ranges(&self, message: &DescriptorProto) -> Result<String> {
        let mut text = String::new();
        if self.style != Style::IgnoreExtensions {
            for item in self.order(&message.extension_range, |item| item.start()) {
                let numbers = range(item.start(), inclusive(item.end()), FIELD_NUMBER_MAX);
                let options = self.option_list(self.options(options_of!(item))?)?;
                text += &format!("extensions {numbers}{options};\n");
            }
        }
        Ok(text)
    }

    fn extends(&self, fields: &[FieldDescriptorProto], scope: &mut Scope) -> Result<String> {
        let mut ranks = HashMap::new();
        for (index, field) in fields.iter().enumerate() {
            ranks.entry(field.extendee()).or_insert(index);
        }
        let fields = self.order(fields, |field| (ranks[field.extendee()], field.number()));
        let mut text = String::new();
        for run in fields.chunk_by(|a, b| a.extendee == b.extendee) {
            let body = self.fields(run, scope)?;
            if self.style != Style::IgnoreExtensions {
                text += &block(&format!("extend {}", name(run[0].extendee())?), &body)?;
            }
        }
        Ok(text)
    }

    fn enumeration(&self, item: &EnumDescriptorProto) -> Result<String> {
        let reserved = item
            .reserved_range
            .iter()
            .map(|range| (range.start(), range.end()));
        let mut body = self.reserved(reserved, i32::MAX, &item.reserved_name);
        body += &self.option_statements(options_of!(item))?;
        // proto3 requires zero first, even before negative numbers.
        for value in self.order(&item.value, |v| {
            (self.proto3 && v.number() != 0, v.number(), v.name())
        }) {
            let options = self.option_list(self.options(options_of!(value))?)?;
            body += &format!("{} = {}{options};\n", name(value.name())?, value.number());
        }
        block(&format!("enum {}", name(item.name())?), &[body])
    }

    fn service(&self, service: &ServiceDescriptorProto) -> Result<String> {
        let stream = |streaming| if streaming { "stream " } else { "" };
        let mut methods = String::new();
        for method in &service.method {
            let mut text = format!(
                "rpc {} ({}{}) returns ({}{})",
                name(method.name())?,
                stream(method.client_streaming()),
                name(method.input_type())?,
                stream(method.server_streaming()),
                name(method.output_type())?
            );
            let options = self.option_statements(options_of!(method))?;
            if !options.is_empty() {
                text = block(&text, &[options])?;
            }
            methods.extend([text.trim_end(), ";\n"]);
        }
        block(
            &format!("service {}", name(service.name())?),
            &[self.option_statements(options_of!(service))?, methods],
        )
    }

    /// Each option as `name = value`.
    fn options(&self, options: &[UninterpretedOption]) -> Result<Vec<String>> {
        let mut texts = Vec::new();
        for option in options {
            let name = option_name(option);
            let custom = name.starts_with('(') && !name.starts_with("(confluent.");
            if !(custom && self.style == Style::IgnoreExtensions) {
                texts.push(format!("{name} = {}", option_value(option)?));
            }
        }
        Ok(self.order(texts, |text| {
            text.trim_start_matches('(')
                .split([' ', ')'])
                .next()
                .map(str::to_owned)
        }))
    }

    fn option_statements(&self, options: &[UninterpretedOption]) -> Result<String> {
        let options = self.options(options)?;
        Ok(options
            .iter()
            .flat_map(|option| ["option ", option, ";\n"])
            .collect())
    }

    fn option_list(&self, options: Vec<String>) -> Result<String> {
        Ok(match &options[..] {
            [] => String::new(),
            [one] => format!(" [{one}]"),
            many => format!(" {}", list('[', many, ']')?),
        })
    }
}

fn default_value(field: &FieldDescriptorProto, value: &str) -> Result<String> {
    if !field.type_name().is_empty() {
        return name(value).map(str::to_owned);
    }
    Ok(match field.r#type() {
        Type::String => quote(value),
        Type::Bytes => quote(unescape(value)?),
        Type::Bool => name(value)?.to_owned(),
        Type::Float | Type::Double if value == "-inf" => value.to_owned(),
        Type::Float | Type::Double => float(value.parse().map_err(invalid)?),
        _ => value.parse::<i128>().map_err(invalid)?.to_string(),
    })
}

fn inclusive(end: i32) -> i32 {
    end.saturating_sub(1)
}

fn range(first: i32, last: i32, max: i32) -> String {
    if first == last {
        first.to_string()
    } else if last >= max {
        format!("{first} to max")
    } else {
        format!("{first} to {last}")
    }
}
