//! Protobuf schemas in the syntaxes proto2 and proto3, as text or as a file descriptor in base64.
//!
//! protox and prost-reflect compile them. Both expect trusted input, so each file is checked against limits first.

mod built_in;
mod compare;
mod print;

use std::cell::Cell;
use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub(crate) use compare::compare;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};

use crate::{Import, InvalidSchema, check_size, invalid};

/// The name of the schema's own file.
const ROOT: &str = "default";
/// Each name is stored with those of its package and its parents.
const FULL_NAME_BYTES_MAX: usize = 512;
/// The value of an option is parsed by recursion.
const OPTION_PARTS_MAX: usize = 64;
/// Each reserved range is compared with each other range and each field of its message.
const RANGE_CHECKS_MAX: usize = 250_000;
/// The compiler searches all positions for each error, so the errors of a larger file have no line number.
const POSITIONS_MAX: usize = 10_000;
/// For each import, the compiler follows each path of public imports, and looks at all imports along it.
const IMPORT_CHECKS_MAX: usize = 10_000_000;

/// A compiled file.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The file. Its pool also has the imports.
    pub file: FileDescriptor,
    pub(crate) text: String,
    pub(crate) source_bytes: usize,
}

impl Schema {
    /// Compiles `text`. It can import `imports`, and the common types of Google and Confluent.
    pub fn parse(text: &str, imports: &[Import]) -> Result<Self, InvalidSchema> {
        let source_bytes = check_size(text, imports)?;
        // prost-reflect panics on some descriptors that no compiler produces.
        let outcome = std::panic::catch_unwind(|| Self::compile(text, imports, source_bytes));
        let schema = outcome.unwrap_or_else(|_| invalid("malformed file descriptor"))?;
        // Only the parser checks everything, for example that names are identifiers.
        if is_serialized(text) { Self::parse(&schema.text, imports) } else { Ok(schema) }
    }

    fn compile(text: &str, imports: &[Import], source_bytes: usize) -> Result<Self, InvalidSchema> {
        // Only `Debug` has the line and the column.
        let explain =
            |error| InvalidSchema(format!("{error:?}").trim_start_matches("default:").trim().to_owned());
        let root = read(ROOT, text).map_err(explain)?;
        let mut compiler = protox::Compiler::with_file_resolver(Files {
            root: root.clone(),
            imports: imports.to_vec(),
            import_count: Cell::new(0),
            public_paths: Cell::new(1),
        });
        let pool = compiler.open_file(ROOT).map_err(explain)?.descriptor_pool();
        let file = pool.get_file_by_name(ROOT).expect("the file was compiled");
        check_groups(&file)?;
        Ok(Self { text: print::file(&file, Some(root.file_descriptor_proto())), file, source_bytes })
    }

    /// Returns the message that the indexes before a serialized value select. No indexes select the first one.
    pub fn message(&self, indexes: &[i32]) -> Option<MessageDescriptor> {
        let (first, nested) = indexes.split_first().unwrap_or((&0, &[]));
        nested.iter().try_fold(self.file.messages().nth(usize::try_from(*first).ok()?)?, |parent, index| {
            let (index, is_declared) =
                (usize::try_from(*index).ok()?, |one: &MessageDescriptor| !one.is_map_entry());
            // Serializers that work from text do not count the messages that the compiler adds for maps.
            let counting_all = parent.child_messages().nth(index).filter(is_declared);
            counting_all.or_else(|| parent.child_messages().filter(is_declared).nth(index))
        })
    }

    /// Returns the file descriptor in base64.
    pub fn serialized(&self) -> String {
        // Unlike the generated type, a dynamic message keeps custom options.
        let (descriptor, bytes) = (self.file.file_descriptor_proto().descriptor(), self.file.encode_to_vec());
        let without_positions = DynamicMessage::decode(descriptor, &*bytes).map(|mut file| {
            file.clear_field_by_name("source_code_info");
            file.encode_to_vec()
        });
        BASE64_STANDARD.encode(without_positions.unwrap_or(bytes))
    }

    pub(crate) fn normalized(&self) -> String {
        print::file(&self.file, None)
    }
}

/// Returns whether `text` is base64, which no `.proto` file is.
pub fn is_serialized(text: &str) -> bool {
    BASE64_STANDARD.decode(text.trim()).is_ok()
}

struct Files {
    root: File,
    imports: Vec<Import>,
    /// The import statements in the files that were opened.
    import_count: Cell<usize>,
    /// An upper bound for the number of paths through the public ones.
    public_paths: Cell<usize>,
}

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let file = self.find(name)?;
        let proto = file.file_descriptor_proto();
        let count = self.import_count.get() + proto.dependency.len();
        let paths = self.public_paths.get().saturating_mul(proto.public_dependency.len().max(1));
        if count.saturating_pow(2).saturating_mul(paths) > IMPORT_CHECKS_MAX {
            return Err(protox::Error::new("too many imports; replace `import public` with direct imports"));
        }
        self.import_count.set(count);
        self.public_paths.set(paths);
        Ok(file)
    }
}

impl Files {
    fn find(&self, name: &str) -> Result<File, protox::Error> {
        if name == ROOT {
            return Ok(self.root.clone());
        }
        // Some serializers register their copy of `descriptor.proto`, which may be newer than the compiler.
        GoogleFileResolver::new().open_file(name).or_else(|not_found| {
            match self.imports.iter().rfind(|import| import.name == name) {
                Some(import) => read(name, &import.text),
                None => read(name, &built_in::source(name).ok_or(not_found)?),
            }
        })
    }
}

fn read(name: &str, text: &str) -> Result<File, protox::Error> {
    let rejected = |reason: String| protox::Error::new(reason);
    let file = if let Ok(mut bytes) = BASE64_STANDARD.decode(text.trim()) {
        // The last value of a field counts, so this renames the file.
        bytes.extend(FileDescriptorProto { name: Some(name.into()), ..Default::default() }.encode_to_vec());
        File::decode_file_descriptor_proto(&*bytes).map_err(|error| rejected(error.to_string()))?
    } else {
        // Drops the text, which the compiler would copy into each of its errors.
        let mut file = FileDescriptorProto::from(File::from_source(name, text)?);
        file.source_code_info.take_if(|info| info.location.len() > POSITIONS_MAX);
        // Kafka Connect's converter can use these options without their import.
        let options = "confluent/meta.proto".to_owned();
        if text.contains("(confluent.") && text.contains("_meta)") && !file.dependency.contains(&options) {
            file.dependency.push(options);
        }
        File::from(file)
    };
    if file
        .file_descriptor_proto()
        .source_code_info
        .as_ref()
        .is_some_and(|info| info.location.len() > POSITIONS_MAX)
    {
        return Err(rejected("too many source positions; leave out `source_code_info`".to_owned()));
    }
    let content = FileDescriptorProto { source_code_info: None, ..file.file_descriptor_proto().clone() };
    check_limits(&content.transcode_to_dynamic(), 0, &mut 0).map_err(rejected)?;
    Ok(file)
}

/// Checks a part of a file descriptor, and everything in it.
fn check_limits(
    part: &DynamicMessage,
    mut name_bytes: usize,
    range_checks: &mut usize,
) -> Result<(), String> {
    let (mut option_parts, mut ranges, mut numbers, mut children) = (0, 0, 0, Vec::new());
    for (field, value) in part.fields() {
        match (field.name(), value) {
            ("name" | "package", Value::String(name)) => name_bytes += name.len(),
            ("name", Value::List(parts)) => option_parts += parts.len(),
            ("aggregate_value", Value::String(text)) => option_parts += text.matches(['{', '<']).count(),
            ("reserved_range" | "extension_range", Value::List(list)) => ranges += list.len(),
            ("field" | "value", Value::List(list)) => numbers += list.len(),
            _ => {}
        }
        children.extend(items(value).iter().filter_map(Value::as_message));
    }
    *range_checks += ranges * (ranges + numbers);
    if name_bytes > FULL_NAME_BYTES_MAX {
        Err(format!("a full name has more than {FULL_NAME_BYTES_MAX} bytes"))
    } else if option_parts > OPTION_PARTS_MAX {
        Err(format!("an option has more than {OPTION_PARTS_MAX} parts"))
    } else if *range_checks > RANGE_CHECKS_MAX {
        Err("too many reserved numbers; join them into ranges".to_owned())
    } else {
        children.into_iter().try_for_each(|child| check_limits(child, name_bytes, range_checks))
    }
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
    let are_valid = groups.iter().all(|(kind, parent)| {
        kind.as_message()
            .is_some_and(|group| group.parent_message() == *parent && seen.insert(group.full_name()))
    });
    if are_valid { Ok(()) } else { invalid("malformed group in the file descriptor") }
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
