//! Prints a compiled file as `.proto` text, without comments. Each message keeps its index, which records refer to.

use std::ops::RangeInclusive;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{
    DynamicMessage, EnumDescriptor, ExtensionDescriptor, FieldDescriptor, FileDescriptor, Kind,
    MessageDescriptor, ServiceDescriptor, Syntax, Value,
};

use super::files::Source;
use super::{items, type_name};

const FIELD_NUMBER_MAX: i64 = (1 << 29) - 1;

/// Prints `file` with the order and the type names of `written`. Without it, prints the normalized form: sorted, and
/// with full names.
pub(super) fn file(file: &FileDescriptor, source: &Source, written: Option<&FileDescriptorProto>) -> String {
    let proto = file.file_descriptor_proto();
    let printer = Printer { syntax: file.syntax(), source, written };
    let mut head = format!("syntax = \"proto{}\";\n", if file.syntax() == Syntax::Proto2 { 2 } else { 3 });
    if !file.package_name().is_empty() {
        head += &format!("package {};\n", file.package_name());
    }
    let imports = proto.dependency.iter().take(source.import_count).zip(0..).map(|(name, index)| {
        let public = if proto.public_dependency.contains(&index) { "public " } else { "" };
        format!("import {public}{};\n", quoted(name.as_bytes()))
    });
    let groups: Vec<Kind> =
        file.extensions().filter(ExtensionDescriptor::is_group).map(|one| one.kind()).collect();
    let messages = file.messages().filter(|one| !groups.contains(&Kind::Message(one.clone())));
    sections([
        head,
        printer.ordered(imports, String::clone).concat(),
        printer.option_lines(&[], &file.options()),
        messages
            .map(|one| printer.message(&one))
            .chain(file.enums().map(|one| printer.enumeration(&one)))
            .collect(),
        file.extensions().map(|one| printer.extension(&one)).collect(),
        file.services().map(|one| printer.service(&one)).collect(),
    ])
}

struct Printer<'a> {
    syntax: Syntax,
    source: &'a Source,
    written: Option<&'a FileDescriptorProto>,
}

impl Printer<'_> {
    fn ordered<T, K: Ord>(&self, items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<T> {
        let mut items: Vec<T> = items.collect();
        if self.written.is_none() {
            items.sort_by_key(key);
        }
        items
    }

    fn message(&self, message: &MessageDescriptor) -> String {
        block(&format!("message {}", message.name()), &self.body(message))
    }

    fn body(&self, message: &MessageDescriptor) -> String {
        let groups = message.fields().filter(FieldDescriptor::is_group).map(|one| one.kind());
        let extensions = message.child_extensions().filter(ExtensionDescriptor::is_group);
        let groups: Vec<Kind> = groups.chain(extensions.map(|one| one.kind())).collect();
        let is_declared =
            |one: &MessageDescriptor| !one.is_map_entry() && !groups.contains(&Kind::Message(one.clone()));
        let mut nested = message.child_messages();
        let mut fields = String::new();
        let all =
            message.descriptor_proto().field.iter().filter_map(|one| message.get_field_by_name(one.name()));
        for field in self.ordered(all, FieldDescriptor::number) {
            // A map or a group defines a message, so the messages with a lower index must come before it.
            if field.is_map() || field.is_group() {
                fields.extend(nested.by_ref().take_while(is_declared).map(|one| self.message(&one)));
            }
            if field.containing_oneof().is_none_or(|oneof| oneof.is_synthetic()) {
                fields += &self.field(&field);
            }
        }
        let oneofs = message.oneofs().filter(|oneof| !oneof.is_synthetic()).map(|oneof| {
            let fields = self.ordered(oneof.fields(), FieldDescriptor::number);
            let fields = fields.iter().map(|field| self.field(field)).collect();
            block(
                &format!("oneof {}", oneof.name()),
                &sections([self.option_lines(oneof.path(), &oneof.options()), fields]),
            )
        });
        let inclusive = |range: std::ops::Range<u32>| i64::from(range.start)..=i64::from(range.end) - 1;
        let enums = message.child_enums().map(|one| self.enumeration(&one));
        sections([
            self.ranges("reserved", message.reserved_ranges().map(inclusive), FIELD_NUMBER_MAX)
                + &self.reserved_names(message.reserved_names()),
            self.option_lines(message.path(), &message.options()),
            fields,
            oneofs.collect(),
            self.ranges("extensions", message.extension_ranges().map(inclusive), FIELD_NUMBER_MAX),
            nested.filter(is_declared).map(|one| self.message(&one)).chain(enums).collect(),
            message.child_extensions().map(|one| self.extension(&one)).collect(),
        ])
    }

    /// Returns the name of a field's type as its author wrote it.
    fn written_type(&self, field: &FieldDescriptor) -> Option<String> {
        // A path alternates between the number of a descriptor's field and an index into it.
        let indexes: Vec<usize> =
            field.path().iter().skip(1).step_by(2).map(|index| *index as usize).collect();
        let [first, nested @ .., last] = &*indexes else { return None };
        let mut parent: &DescriptorProto = self.written?.message_type.get(*first)?;
        for index in nested {
            parent = parent.nested_type.get(*index)?;
        }
        parent.field.get(*last)?.type_name.clone()
    }

    fn field(&self, field: &FieldDescriptor) -> String {
        let name =
            |field: &FieldDescriptor| self.written_type(field).unwrap_or_else(|| type_name(&field.kind()));
        let proto = field.field_descriptor_proto();
        let ty = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                format!(
                    "map<{}, {}>",
                    name(&entry.map_entry_key_field()),
                    name(&entry.map_entry_value_field())
                )
            }
            _ => format!("{}{}", self.label(proto), name(field)),
        };
        self.declaration(&ty, proto, &field.kind(), self.options(field.path(), &field.options()))
    }

    fn extension(&self, extension: &ExtensionDescriptor) -> String {
        let proto = extension.field_descriptor_proto();
        let kind = extension.kind();
        let ty = format!("{}{}", self.label(proto), type_name(&kind));
        let head = format!("extend .{}", extension.containing_message().full_name());
        block(
            &head,
            &self.declaration(&ty, proto, &kind, self.options(extension.path(), &extension.options())),
        )
    }

    fn label(&self, field: &FieldDescriptorProto) -> &'static str {
        match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if field.proto3_optional()
                || (self.syntax == Syntax::Proto2 && field.oneof_index.is_none()) =>
            {
                "optional "
            }
            Label::Optional => "",
        }
    }

    fn declaration(
        &self,
        ty: &str,
        field: &FieldDescriptorProto,
        kind: &Kind,
        mut options: Vec<String>,
    ) -> String {
        if let Some(default) = &field.default_value {
            options.push(match kind {
                Kind::String => format!("default = {}", quoted(default.as_bytes())),
                Kind::Bytes => format!("default = \"{default}\""),
                Kind::Float | Kind::Double if let Ok(number) = default.parse::<f64>() => {
                    format!("default = {}", float(number))
                }
                _ => format!("default = {default}"),
            });
        }
        if let Some(name) = &field.json_name
            && *name != camel_case(field.name())
        {
            options.push(format!("json_name = {}", quoted(name.as_bytes())));
        }
        let end = format!("= {}{}", field.number(), bracketed(&options));
        match kind {
            Kind::Message(group) if field.r#type() == Type::Group => {
                block(&format!("{}group {} {end}", self.label(field), group.name()), &self.body(group))
            }
            _ => format!("{ty} {} {end};\n", field.name()),
        }
    }

    fn enumeration(&self, enumeration: &EnumDescriptor) -> String {
        let values = enumeration.enum_descriptor_proto().value.iter();
        let values = values.filter_map(|value| enumeration.get_value_by_name(value.name()));
        // The first value is the default, so it stays first.
        let values = self.ordered(values.enumerate(), |(index, value)| (*index > 0, value.number()));
        let values = values.iter().map(|(_, value)| {
            format!(
                "{} = {}{};\n",
                value.name(),
                value.number(),
                bracketed(&self.options(value.path(), &value.options()))
            )
        });
        let ranges =
            enumeration.reserved_ranges().map(|range| i64::from(*range.start())..=i64::from(*range.end()));
        let reserved = self.ranges("reserved", ranges, i32::MAX.into())
            + &self.reserved_names(enumeration.reserved_names());
        let body = sections([
            reserved,
            self.option_lines(enumeration.path(), &enumeration.options()),
            values.collect(),
        ]);
        block(&format!("enum {}", enumeration.name()), &body)
    }

    fn ranges(&self, keyword: &str, ranges: impl Iterator<Item = RangeInclusive<i64>>, max: i64) -> String {
        let line = |range: RangeInclusive<i64>| match range.into_inner() {
            (first, last) if first == last => format!("{keyword} {first};\n"),
            (first, last) if last >= max => format!("{keyword} {first} to max;\n"),
            (first, last) => format!("{keyword} {first} to {last};\n"),
        };
        self.ordered(ranges, |range| *range.start()).into_iter().map(line).collect()
    }

    fn reserved_names<'a>(&self, names: impl Iterator<Item = &'a str>) -> String {
        self.ordered(names.map(|name| format!("reserved {};\n", quoted(name.as_bytes()))), String::clone)
            .concat()
    }

    fn service(&self, service: &ServiceDescriptor) -> String {
        let side = |streams, message: MessageDescriptor| {
            format!("({}.{})", if streams { "stream " } else { "" }, message.full_name())
        };
        let methods = service.methods().map(|method| {
            let input = side(method.is_client_streaming(), method.input());
            let head = format!(
                "rpc {} {input} returns {}",
                method.name(),
                side(method.is_server_streaming(), method.output())
            );
            let options = self.option_lines(method.path(), &method.options());
            if options.is_empty() { format!("{head};\n") } else { block(&head, &options) }
        });
        block(
            &format!("service {}", service.name()),
            &sections([self.option_lines(service.path(), &service.options()), methods.collect()]),
        )
    }

    /// Returns `name = value` for each option, sorted by name.
    fn options(&self, path: &[i32], options: &DynamicMessage) -> Vec<String> {
        let mut all = assignments(options, |name| format!("({name})"));
        all.extend(self.source.undefined.get(path).into_iter().flatten().cloned());
        all.sort_by(|(one, _), (other, _)| one.cmp(other));
        all.iter().map(|(name, value)| format!("{name} = {value}")).collect()
    }

    fn option_lines(&self, path: &[i32], own: &DynamicMessage) -> String {
        self.options(path, own).iter().map(|option| format!("option {option};\n")).collect()
    }
}

/// Prints a large number with an exponent. Without one, parsers take it for an integer that is out of range.
fn float(number: impl std::fmt::Debug) -> String {
    let text = format!("{number:?}").to_lowercase();
    text.strip_suffix(".0").filter(|whole| *whole != "-0").unwrap_or(&text).to_owned()
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}

fn assignments(message: &DynamicMessage, extension_name: fn(&str) -> String) -> Vec<(String, String)> {
    let fields = message.fields().map(|(field, value)| (field.name().to_owned(), field.kind(), value));
    let extensions =
        message.extensions().map(|(one, value)| (extension_name(one.full_name()), one.kind(), value));
    let mut all = Vec::new();
    for (name, kind, value) in fields.chain(extensions) {
        all.extend(items(value).iter().map(|item| (name.clone(), literal(item, &kind))));
    }
    all
}

/// Prints a value in the text format. Unlike prost-reflect, it sorts maps, so that a schema always has the same text.
fn literal(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::String(text), _) => quoted(text.as_bytes()),
        (Value::Bytes(bytes), _) => quoted(bytes),
        (Value::F32(number), _) => float(number),
        (Value::F64(number), _) => float(number),
        (Value::EnumNumber(number), Kind::Enum(values)) => {
            values.get_value(*number).map_or_else(|| number.to_string(), |value| value.name().to_owned())
        }
        (Value::Message(message), _) => {
            let fields = assignments(message, |name| format!("[{name}]"));
            let fields: Vec<_> = fields.iter().map(|(name, value)| format!("{name}: {value}")).collect();
            format!("{{ {} }}", fields.join(", "))
        }
        (Value::Map(map), Kind::Message(entry)) => {
            let kind = entry.map_entry_value_field().kind();
            let entries = map.iter().map(|(key, value)| {
                format!(
                    "{{ key: {}, value: {} }}",
                    literal(&key.clone().into(), &kind),
                    literal(value, &kind)
                )
            });
            let mut entries: Vec<_> = entries.collect();
            entries.sort();
            format!("[{}]", entries.join(", "))
        }
        _ => value.to_string(),
    }
}

pub(super) fn quoted(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for one in chunk.valid().chars() {
            match one {
                '"' | '\\' | '\n' => text.extend(one.escape_default()),
                _ if one.is_ascii_control() => text += &format!("\\{:03o}", u32::from(one)),
                _ => text.push(one),
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\{byte:03o}")));
    }
    text + "\""
}

fn camel_case(name: &str) -> String {
    let mut text = String::new();
    let mut follows_underscore = false;
    for one in name.chars() {
        if one != '_' {
            text.push(if follows_underscore { one.to_ascii_uppercase() } else { one });
        }
        follows_underscore = one == '_';
    }
    text
}

fn block(head: &str, body: &str) -> String {
    let indent = |line: &str| if line.is_empty() { "\n".to_owned() } else { format!("  {line}\n") };
    let lines: String = body.lines().map(indent).collect();
    if lines.is_empty() { format!("{head} {{}}\n") } else { format!("{head} {{\n{lines}}}\n") }
}

/// Joins the parts that are not empty with blank lines.
fn sections<const N: usize>(parts: [String; N]) -> String {
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
}
