//! Protobuf schemas in the syntaxes proto2 and proto3, as text or as a file descriptor in base64.

mod built_in;
mod compare;
mod files;
mod print;
mod undefined;

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub(crate) use compare::compare;
use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};

use crate::{Format, Import, InvalidSchema, check_size, invalid};

/// A compiled file.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The file. Its pool also has the imports.
    pub file: FileDescriptor,
    pub(crate) text: String,
    pub(crate) memory_bytes: usize,
    source: files::Source,
}

impl Schema {
    /// Compiles `text`. It can import `imports`, and the common types of Google and Confluent.
    pub fn parse(text: &str, imports: &[Import]) -> Result<Self, InvalidSchema> {
        let memory_bytes = check_size(text, imports, Format::Protobuf)?;
        // prost-reflect panics on some descriptors that no compiler produces.
        let outcome = std::panic::catch_unwind(|| Self::compile(text, imports, memory_bytes));
        let schema = outcome.unwrap_or_else(|_| invalid("malformed file descriptor"))?;
        // Only the parser checks everything, for example that names are identifiers.
        if is_serialized(text) { Self::parse(&schema.text, imports) } else { Ok(schema) }
    }

    fn compile(text: &str, imports: &[Import], memory_bytes: usize) -> Result<Self, InvalidSchema> {
        let (file, written, source) = files::compile(text, imports)?;
        check_groups(&file)?;
        Ok(Self { text: print::file(&file, &source, Some(&written)), file, source, memory_bytes })
    }

    /// Returns the message that the indexes before a serialized value select. No indexes select the first one.
    pub fn message(&self, indexes: &[i32]) -> Option<MessageDescriptor> {
        let (first, nested) = indexes.split_first().unwrap_or((&0, &[]));
        let is_declared = |one: &MessageDescriptor| !one.is_map_entry();
        let mut message = self.file.messages().nth(usize::try_from(*first).ok()?)?;
        for index in nested {
            let index = usize::try_from(*index).ok()?;
            // Serializers that work from text do not count the messages that the compiler adds for maps.
            let counting_all = message.child_messages().nth(index).filter(is_declared);
            message = counting_all.or_else(|| message.child_messages().filter(is_declared).nth(index))?;
        }
        Some(message)
    }

    /// Returns the file descriptor in base64.
    pub fn serialized(&self) -> String {
        // Unlike the generated type, a dynamic message keeps custom options.
        let descriptor = self.file.file_descriptor_proto().descriptor();
        let bytes = self.file.encode_to_vec();
        let without_positions = DynamicMessage::decode(descriptor, &*bytes).map(|mut file| {
            file.clear_field_by_name("source_code_info");
            file.encode_to_vec()
        });
        BASE64_STANDARD.encode(without_positions.unwrap_or(bytes))
    }

    pub(crate) fn normalized(&self) -> String {
        print::file(&self.file, &self.source, None)
    }
}

/// Returns whether `text` is base64, which no `.proto` file is.
pub fn is_serialized(text: &str) -> bool {
    BASE64_STANDARD.decode(text.trim()).is_ok()
}

/// Checks that each group is defined beside its field, and has no other one. A forged group could contain itself.
fn check_groups(file: &FileDescriptor) -> Result<(), InvalidSchema> {
    let mut groups = Vec::new();
    for message in file.parent_pool().all_messages() {
        groups.extend(
            message.fields().filter(|one| one.is_group()).map(|one| (one.kind(), Some(message.clone()))),
        );
    }
    let extensions = file.parent_pool().all_extensions().filter(|one| one.is_group());
    groups.extend(extensions.map(|one| (one.kind(), one.parent_message())));
    let mut seen = BTreeSet::new();
    for (kind, parent) in &groups {
        match kind.as_message() {
            Some(group) if group.parent_message() == *parent && seen.insert(group.full_name()) => {}
            _ => return invalid("malformed group in the file descriptor"),
        }
    }
    Ok(())
}

/// Returns the values of a field, whether it is repeated or not.
fn items(value: &Value) -> &[Value] {
    value.as_list().unwrap_or(std::slice::from_ref(value))
}

fn type_name(kind: &prost_reflect::Kind) -> String {
    match kind {
        prost_reflect::Kind::Message(message) => format!(".{}", message.full_name()),
        prost_reflect::Kind::Enum(enumeration) => format!(".{}", enumeration.full_name()),
        scalar => format!("{scalar:?}"),
    }
}
