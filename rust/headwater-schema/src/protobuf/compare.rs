//! The changes that Protobuf's language guide calls unsafe, and removed messages, which records may refer to.

use std::collections::{BTreeSet, VecDeque};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::{Schema, type_name};
use crate::compatibility::Report;

pub(crate) fn compare(reader: &Schema, writer: &Schema, report: &mut Report) {
    let (read, written) = (reader.file.package_name(), writer.file.package_name());
    if read != written {
        return report.differs(
            "PACKAGE_CHANGED",
            "",
            format_args!("`{read}`"),
            format_args!("the package `{written}`"),
        );
    }
    let (mut open, mut seen) = (VecDeque::from_iter(writer.file.messages()), BTreeSet::new());
    while let Some(written) = open.pop_front() {
        if written.is_map_entry() || !seen.insert(written.full_name().to_owned()) {
            continue;
        }
        let Some(read) = reader.file.parent_pool().get_message_by_name(written.full_name()) else {
            let side = report.sides.0;
            report.add("MESSAGE_REMOVED", written.full_name(), format_args!("is missing in {side}"));
            continue;
        };
        if written.parent_file() == writer.file {
            open.extend(written.child_messages());
        }
        for field in written.fields() {
            open.extend(
                read.get_field(field.number())
                    .and_then(|read| types(&read, &field, field.full_name(), report)),
            );
        }
        required(&read, &written, report);
        oneofs(&read, &written, report);
    }
}

/// Compares the types of two fields. Returns the writer's message type if its fields must be compared as well.
fn types(
    read: &FieldDescriptor,
    written: &FieldDescriptor,
    path: &str,
    report: &mut Report,
) -> Option<MessageDescriptor> {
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
        (Kind::Message(one), Kind::Message(other)) if one.full_name() == other.full_name() => {
            return Some(other);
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
    for oneof in written.oneofs().filter(|oneof| !oneof.is_synthetic() && names.contains(oneof.name())) {
        for field in oneof
            .fields()
            .filter(|field| read.get_field(field.number()).as_ref().and_then(oneof_of).is_none())
        {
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
