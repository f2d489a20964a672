//! The changes that Protobuf's language guide calls unsafe, and removed messages, which records may refer to.

use std::collections::{BTreeSet, VecDeque};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::{Schema, type_name};
use crate::compatibility::Report;

pub(crate) fn compare(reader: &Schema, writer: &Schema, report: &mut Report) {
    let read = reader.file.package_name();
    let written = writer.file.package_name();
    if read != written {
        return report.differs(
            "PACKAGE_CHANGED",
            "",
            format_args!("`{read}`"),
            format_args!("the package `{written}`"),
        );
    }
    let mut open = VecDeque::new();
    let own = writer.file.parent_pool().all_messages().filter(|one| one.parent_file() == writer.file);
    for written in own.filter(|one| !one.is_map_entry()) {
        let side = report.sides.0;
        match reader.file.parent_pool().get_message_by_name(written.full_name()) {
            Some(read) => open.push_back((read, written)),
            None => report.add("MESSAGE_REMOVED", written.full_name(), format_args!("is missing in {side}")),
        }
    }
    let mut seen = BTreeSet::new();
    while let Some((read, written)) = open.pop_front()
        && report.spend(1)
    {
        if !seen.insert([&read, &written].map(|one| one.full_name().to_owned())) {
            continue;
        }
        report.spend(read.fields().len() + written.fields().len());
        for field in written.fields() {
            if let Some(read) = read.get_field(field.number())
                && let Some(pair) = types(&read, &field, field.full_name(), report)
            {
                open.push_back(pair);
            }
        }
        required(&read, &written, report);
        oneofs(&read, &written, report);
    }
}

/// Compares the types of two fields. Returns their message types if the fields of these must be compared as well.
fn types(
    read: &FieldDescriptor,
    written: &FieldDescriptor,
    path: &str,
    report: &mut Report,
) -> Option<(MessageDescriptor, MessageDescriptor)> {
    let kind = match (read.kind(), written.kind()) {
        _ if read.is_group() != written.is_group() || read.is_map() != written.is_map() => {
            "FIELD_KIND_CHANGED"
        }
        (Kind::Message(entry), Kind::Message(old))
            if read.is_map() && !read.parent_message().is_map_entry() =>
        {
            types(&entry.get_field(1)?, &old.get_field(1)?, path, report);
            return types(&entry.get_field(2)?, &old.get_field(2)?, path, report);
        }
        (Kind::Message(one), Kind::Message(other)) if local_name(&one) == local_name(&other) => {
            return Some((one, other));
        }
        (Kind::Message(_), Kind::Message(_)) => "FIELD_NAMED_TYPE_CHANGED",
        (Kind::Message(_), _) | (_, Kind::Message(_)) => "FIELD_KIND_CHANGED",
        (one, other) if encoding(&one) != encoding(&other) => "FIELD_SCALAR_KIND_CHANGED",
        // Repeated numbers may be packed, which the reader of a single number does not understand.
        (one, _) if read.is_list() != written.is_list() && encoding(&one) != Kind::Bytes => {
            "FIELD_NUMERIC_LABEL_CHANGED"
        }
        _ => return None,
    };
    let name = |field: &FieldDescriptor| {
        format!("`{}{}`", if field.is_list() { "repeated " } else { "" }, type_name(&field.kind()))
    };
    report.differs(kind, path, name(read), format_args!("the type {}", name(written)));
    None
}

/// Returns the name without the package, which may change for an imported message.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}

/// Returns the same type for all types that can read each other.
fn encoding(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        Kind::String => Kind::Bytes,
        other => other.clone(),
    }
}

fn required(read: &MessageDescriptor, written: &MessageDescriptor, report: &mut Report) {
    let (reader, writer) = report.sides;
    for field in read.fields().filter(FieldDescriptor::is_required) {
        if !written.get_field(field.number()).is_some_and(|field| field.is_required()) {
            report.add(
                "REQUIRED_FIELD_ADDED",
                field.full_name(),
                format_args!("is required in {reader}, but not in {writer}"),
            );
        }
    }
    for field in
        written.fields().filter(|field| field.is_required() && read.get_field(field.number()).is_none())
    {
        report.add(
            "REQUIRED_FIELD_REMOVED",
            field.full_name(),
            format_args!("is required in {writer}, but missing in {reader}"),
        );
    }
}

fn oneofs(read: &MessageDescriptor, written: &MessageDescriptor, report: &mut Report) {
    let (reader, writer) = report.sides;
    let names: BTreeSet<String> = read.oneofs().map(|oneof| oneof.name().to_owned()).collect();
    let remains = |oneof: &OneofDescriptor| {
        names.contains(oneof.name())
            || oneof
                .fields()
                .any(|field| read.get_field(field.number()).as_ref().and_then(oneof_of).is_some())
    };
    for oneof in written.oneofs().filter(|oneof| !oneof.is_synthetic() && remains(oneof)) {
        for field in oneof.fields().filter(|field| read.get_field(field.number()).is_none()) {
            let name = oneof.name();
            report.add(
                "ONEOF_FIELD_REMOVED",
                field.full_name(),
                format_args!("is missing in the oneof `{name}` of {reader}"),
            );
        }
    }
    for oneof in read.oneofs() {
        let mut earlier = oneof.fields().filter_map(|field| written.get_field(field.number()));
        let Some(first) = earlier.next() else { continue };
        for field in earlier.filter(|field| oneof_of(field).is_none() || oneof_of(field) != oneof_of(&first))
        {
            let kind = match oneof_of(&first).or(oneof_of(&field)) {
                Some(_) => "FIELD_MOVED_TO_EXISTING_ONEOF",
                None => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
            };
            let other = first.name();
            let problem =
                format_args!("and `{other}` can both be set in {writer}, but share a oneof in {reader}");
            report.add(kind, field.full_name(), problem);
        }
    }
}

fn oneof_of(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}
