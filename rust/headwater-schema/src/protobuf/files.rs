//! Hands a schema and its imports to protox and prost-reflect.
//!
//! Both expect trusted input, so each file is checked against limits first. They are also stricter than Confluent's
//! registry, which needs neither the definition of an option, nor a reference with the name of an import.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use headwater_error::Explain;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::FileDescriptorProto;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::{Compiler, Error};

use super::undefined::{Defined, Options};
use super::{built_in, items};
use crate::{Import, InvalidSchema};

/// The name of the schema's own file.
const ROOT: &str = "default";
/// Defines the options of all other files, so the compiler needs its own version. An imported one may be newer.
const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";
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

/// How a file differs from what was compiled.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    pub(super) undefined: Options,
    /// Further imports were added.
    pub(super) import_count: usize,
}

/// Returns the compiled file, and the file before its names were resolved.
pub(super) fn compile(
    text: &str,
    imports: &[Import],
) -> Result<(FileDescriptor, FileDescriptorProto, Source), InvalidSchema> {
    let texts: Rc<[Import]> =
        imports.iter().cloned().chain([Import { name: ROOT.into(), text: text.into() }]).collect();
    let pass = |defined| Files { texts: Rc::clone(&texts), defined, opened: Rc::default() }.compile();
    // The first pass leaves out all custom options, and finds their definitions.
    let (mut pool, mut opened) = pass(Defined::default())?;
    if opened.sources.values().any(|source| !source.undefined.is_empty()) && pool.all_extensions().len() > 0 {
        (pool, opened) = pass(Defined::of(&pool))?;
    }
    let file = pool.get_file_by_name(ROOT).expect("the file was compiled");
    Ok((file, opened.root, opened.sources.remove(ROOT).unwrap_or_default()))
}

struct Files {
    /// The imports, and then the schema.
    texts: Rc<[Import]>,
    defined: Defined,
    opened: Rc<RefCell<Opened>>,
}

/// What is known about the files that the compiler has asked for.
#[derive(Default)]
struct Opened {
    root: FileDescriptorProto,
    sources: BTreeMap<String, Source>,
    /// The imports that are replaced with empty files.
    missing: BTreeSet<String>,
    import_count: usize,
    /// An upper bound for the number of paths through the public imports.
    public_paths: usize,
}

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        let file = self.find(name)?;
        let proto = file.file_descriptor_proto();
        let mut opened = self.opened.borrow_mut();
        opened.import_count += proto.dependency.len();
        opened.public_paths = opened.public_paths.max(1).saturating_mul(proto.public_dependency.len().max(1));
        if opened.import_count.saturating_pow(2).saturating_mul(opened.public_paths) > IMPORT_CHECKS_MAX {
            return Err(Error::new("too many imports; replace `import public` with direct imports"));
        }
        if name == ROOT {
            opened.root = proto.clone();
        }
        Ok(file)
    }
}

impl Files {
    fn compile(self) -> Result<(DescriptorPool, Opened), InvalidSchema> {
        let opened = Rc::clone(&self.opened);
        match Compiler::with_file_resolver(self).open_file(ROOT) {
            Ok(compiler) => Ok((compiler.descriptor_pool(), opened.take())),
            Err(error) => Err(explain(&error, opened.take().missing.pop_first())),
        }
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.texts.iter().rposition(|import| import.name == name)
    }

    /// Returns the imported file with this name, or else the built-in one.
    fn find(&self, name: &str) -> Result<File, Error> {
        match self.position(name) {
            Some(index) if name != DESCRIPTOR => {
                match BASE64_STANDARD.decode(self.texts[index].text.trim()) {
                    Ok(bytes) => self.decode(name, bytes),
                    Err(_) => self.parse(&self.texts[index], &self.texts[..index]),
                }
            }
            _ if self.opened.borrow().missing.contains(name) => File::from_source(name, ""),
            _ => match built_in::source(name) {
                Some(text) => File::from_source(name, &text),
                None => GoogleFileResolver::new().open_file(name),
            },
        }
    }

    fn decode(&self, name: &str, mut bytes: Vec<u8>) -> Result<File, Error> {
        // The last value of a field counts, so this renames the file.
        bytes.extend(FileDescriptorProto { name: Some(name.into()), ..Default::default() }.encode_to_vec());
        let file =
            File::decode_file_descriptor_proto(&*bytes).map_err(|error| Error::new(error.to_string()))?;
        let mut content = file.file_descriptor_proto().clone();
        if content.source_code_info.take().is_some_and(|info| info.location.len() > POSITIONS_MAX) {
            return Err(Error::new("too many source positions; leave out `source_code_info`"));
        }
        check_limits(&content.transcode_to_dynamic(), 0, &mut 0).map_err(Error::new)?;
        let source = Source { import_count: content.dependency.len(), ..Source::default() };
        self.opened.borrow_mut().sources.insert(name.into(), source);
        Ok(file)
    }

    fn parse(&self, Import { name, text }: &Import, earlier: &[Import]) -> Result<File, Error> {
        // Drops the text, which the compiler would copy into each of its errors.
        let mut file = FileDescriptorProto::from(File::from_source(name, text)?);
        let positions = file.source_code_info.take().filter(|info| info.location.len() <= POSITIONS_MAX);
        let mut content = file.transcode_to_dynamic();
        let mut undefined = Options::new();
        check_limits(&content, 0, &mut 0).map_err(Error::new)?;
        self.defined.take_others(&mut content, &[], &mut undefined);
        if !undefined.is_empty() {
            file = content.transcode_to().map_err(|error| Error::new(error.to_string()))?;
        }
        // Kafka Connect's converter can use these options without their import.
        if text.contains("(confluent.") && text.contains("_meta)") {
            add_import(&mut file, "confluent/meta.proto");
        }
        let mut opened = self.opened.borrow_mut();
        opened.sources.insert(name.clone(), Source { undefined, import_count: file.dependency.len() });
        let mut missing = BTreeSet::from_iter(file.dependency.clone());
        missing.retain(|name| {
            self.position(name).is_none()
                && built_in::source(name).is_none()
                && GoogleFileResolver::new().open_file(name).is_err()
        });
        // The types of a missing file may be in a reference with another name.
        if !missing.is_empty() {
            for one in earlier.iter().filter(|one| one.name != *name) {
                add_import(&mut file, &one.name);
            }
        }
        opened.missing.extend(missing);
        Ok(File::from(FileDescriptorProto { source_code_info: positions, ..file }))
    }
}

fn add_import(file: &mut FileDescriptorProto, name: &str) {
    if file.dependency.iter().all(|own| own != name) {
        file.dependency.push(name.into());
    }
}

fn explain(error: &Error, missing: Option<String>) -> InvalidSchema {
    // Only `Debug` has the line and the column.
    let reason = format!("{error:?}").trim_start_matches("default:").trim().to_owned();
    InvalidSchema(match missing {
        _ if reason.contains("found 'edition'") || reason.contains("syntax 'editions'") => {
            "Protobuf editions are not supported".with_hint("use the syntax `proto3` or `proto2`")
        }
        Some(name) => format!("import '{name}' not found; {reason}").into(),
        None => reason.into(),
    })
}

/// Checks a part of a file descriptor, and everything in it.
fn check_limits(
    part: &DynamicMessage,
    mut name_bytes: usize,
    range_checks: &mut usize,
) -> Result<(), String> {
    let mut option_parts = 0;
    let mut ranges = 0;
    let mut numbers = 0;
    let mut children = Vec::new();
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
        for child in children {
            check_limits(child, name_bytes, range_checks)?;
        }
        Ok(())
    }
}
