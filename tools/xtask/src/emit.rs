//! Generates the text of one Rust file from one schema file.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::codec::{parameter, size};
use crate::codegen::MARK;
use crate::schema::{Declaration, Default, Field, Kind, Module, Type, Versions};

/// Returns the header comment and module documentation of a generated file.
pub(crate) fn opening(documentation: &str) -> String {
    format!("{MARK}; do not edit.\n\n//! {documentation}\n\n")
}

/// A structure to generate.
pub(crate) struct Structure<'a> {
    pub(crate) message: &'a Declaration,
    /// Its Rust name.
    pub(crate) name: String,
    /// The versions in which it occurs.
    pub(crate) versions: Versions,
    pub(crate) fields: &'a [Field],
    /// Whether it is the message itself.
    top: bool,
}

/// Rust names of structures by (message, Kafka's name).
pub(crate) type Names = BTreeMap<(String, String), String>;

/// Returns the text of the file for `module`, before formatting.
pub(crate) fn module(module: &Module) -> Result<String, String> {
    let mut all = Vec::new();
    for message in &module.declarations {
        structures(message, &mut all)?;
    }
    let names = names(&mut all)?;
    let title = title(module);
    let mut body = String::new();
    let mut written: Vec<&str> = Vec::new();
    for structure in &all {
        if !written.contains(&structure.name.as_str()) {
            written.push(&structure.name);
            // Of several equal structures, generate only the one with the most versions.
            let same = all.iter().filter(|other| other.name == structure.name);
            let widest =
                same.max_by_key(|other| i32::from(other.versions.last) - i32::from(other.versions.first));
            widest.unwrap_or(structure).emit(&names, &mut body)?;
        }
    }
    Ok(format!("{}{}\n{body}", opening(&title), imports(&body)))
}

fn title(module: &Module) -> String {
    let first = &module.declarations[0];
    let mut title = match first.kind {
        Kind::Request(key) => {
            format!("`{}` (key {key}), {}.", first.name.trim_end_matches("Request"), spelled(first.versions))
        }
        _ => {
            let names: Vec<String> =
                module.declarations.iter().map(|message| format!("`{}`", message.name)).collect();
            format!("{}.", names.join(", "))
        }
    };
    for meaning in module.declarations.iter().filter_map(|message| message.meaning.as_deref()).take(1) {
        let _ = write!(title, "\n//!\n//! {meaning}");
    }
    title
}

/// Returns whether `text` contains `word` between word boundaries.
fn contains_word(text: &str, word: &str) -> bool {
    let in_word = |c: char| c.is_alphanumeric() || c == '_';
    text.match_indices(word)
        .any(|(at, _)| !text[..at].ends_with(in_word) && !text[at + word.len()..].starts_with(in_word))
}

/// Returns `use` declarations for the names that occur in `body`.
fn imports(body: &str) -> String {
    let uses = |word: &str| contains_word(body, word);
    let mut text = String::new();
    if uses("Bytes") {
        text.push_str("use bytes::Bytes;\n\n");
    }
    let functions: Vec<&str> = ["Part", "check_decode", "check_encode", "not_null", "only_default"]
        .into_iter()
        .filter(|f| uses(f))
        .collect();
    let _ = writeln!(text, "use crate::message::{{{}}};", functions.join(", "));
    let candidates = [
        "ApiKey",
        "DecodeError",
        "EncodeError",
        "Message",
        "Reader",
        "RecordKey",
        "Request",
        "Str",
        "Uuid",
        "Writer",
    ];
    let types: Vec<&str> = candidates.into_iter().filter(|name| uses(name)).collect();
    let _ = writeln!(text, "use crate::{{{}}};", types.join(", "));
    text
}

/// Adds the message and its structures to `list`, in the order of their declaration.
fn structures<'a>(message: &'a Declaration, list: &mut Vec<Structure<'a>>) -> Result<(), String> {
    fn nested<'a>(message: &'a Declaration, fields: &'a [Field], list: &mut Vec<Structure<'a>>) {
        for field in fields {
            if let (Type::Struct(name), false) = (&field.kind, field.fields.is_empty()) {
                let name = name.clone();
                let versions = field.versions;
                list.push(Structure { message, name, versions, fields: &field.fields, top: false });
                nested(message, &field.fields, list);
            }
        }
    }
    let start = list.len();
    let name = message.name.clone();
    let versions = message.versions;
    list.push(Structure { message, name, versions, fields: &message.fields, top: true });
    nested(message, &message.fields, list);
    for declared in &message.structs {
        let name = declared.name.clone();
        let versions = declared.versions;
        list.push(Structure { message, name, versions, fields: &declared.fields, top: false });
        nested(message, &declared.fields, list);
    }
    let own = &list[start..];
    for (index, structure) in own.iter().enumerate() {
        if own[..index].iter().any(|other| other.name == structure.name) {
            return Err(format!("{} declares {} twice", message.name, structure.name));
        }
        let known = |name: &str| own.iter().any(|other| other.name == name);
        for field in structure.fields {
            if let Type::Struct(name) = &field.kind
                && !known(name)
            {
                return Err(format!("{} uses {name}, which is not declared", message.name));
            }
        }
    }
    depth(message, &message.fields, 0)
}

/// Rejects recursive structures, because the decoder does not limit the nesting depth.
fn depth(message: &Declaration, fields: &[Field], level: usize) -> Result<(), String> {
    if level > 16 {
        return Err(format!("{} is recursive", message.name));
    }
    for field in fields {
        if let Type::Struct(name) = &field.kind {
            depth(message, message.fields_of(name).unwrap_or_default(), level + 1)?;
        }
    }
    Ok(())
}

/// Chooses the Rust names of structures.
///
/// A request and its response may both declare a structure with the same name. If the two are equal, one Rust type
/// is enough. Otherwise the names get the prefix `Request` or `Response`.
fn names(all: &mut [Structure<'_>]) -> Result<Names, String> {
    let mut names = Names::new();
    let mut renamed = Vec::new();
    for (index, structure) in all.iter().enumerate() {
        let clashes = all.iter().enumerate().any(|(other_index, other)| {
            other_index != index && other.name == structure.name && !same(structure, other)
        });
        let side = match structure.message.kind {
            Kind::Request(_) => "Request",
            Kind::Response(_) => "Response",
            _ if clashes => return Err(format!("two structures are called {}", structure.name)),
            _ => "",
        };
        let name = if clashes { format!("{side}{}", structure.name) } else { structure.name.clone() };
        names.insert((structure.message.name.clone(), structure.name.clone()), name.clone());
        renamed.push(name);
    }
    for (structure, name) in all.iter_mut().zip(renamed) {
        structure.name = name;
    }
    Ok(names)
}

/// Returns whether one Rust type can represent both structures. One of them may have more versions.
fn same(one: &Structure<'_>, other: &Structure<'_>) -> bool {
    (one.versions.covers(other.versions) || other.versions.covers(one.versions))
        && one.message.flexible == other.message.flexible
        && relative(one.fields, one.versions) == relative(other.fields, other.versions)
}

/// Returns the fields with version ranges relative to `scope`, to compare structures with different versions.
fn relative(fields: &[Field], scope: Versions) -> Vec<Field> {
    const ALL: Versions = Versions { first: i16::MIN, last: i16::MAX };
    let mut fields = fields.to_vec();
    for field in &mut fields {
        field.meaning = None;
        field.fields = relative(&field.fields, field.versions);
        field.nullable = field.nullable.map(|range| if range.covers(field.versions) { ALL } else { range });
        if field.versions.covers(scope) {
            field.versions = ALL;
        }
    }
    fields
}

impl Structure<'_> {
    fn emit(&self, names: &Names, text: &mut String) -> Result<(), String> {
        self.emit_struct(names, text);
        self.emit_default(names, text);
        let decode = self.decode(names);
        let encode = self.encode(names);
        let decode_version = parameter(&decode);
        let encode_version = parameter(&encode);
        if self.top {
            let message = self.message;
            let _ = writeln!(
                text,
                "impl Message for {name} {{
                    const NAME: &'static str = \"{name}\";
                    const MIN_VERSION: i16 = {};
                    const MAX_VERSION: i16 = {};

                    fn decode(reader: &mut Reader, version: i16) -> Result<Self, DecodeError> {{
                        check_decode::<Self>(version)?;
                        {decode}
                    }}

                    fn encode(&self, writer: &mut Writer, version: i16) -> Result<(), EncodeError> {{
                        check_encode::<Self>(version)?;
                        {encode}
                    }}
                }}\n",
                message.versions.first,
                message.versions.last,
                name = self.name,
            );
            self.emit_kind(text);
            return Ok(());
        }
        let size =
            self.versions_in_use().map(|version| size(self.message, self.fields, version)).min().unwrap_or(0);
        if size == 0 {
            return Err(format!("{} can be empty on the wire", self.name));
        }
        let _ = writeln!(
            text,
            "impl Part for {} {{
                const MIN_SIZE: usize = {size};

                fn decode(reader: &mut Reader, {decode_version}: i16) -> Result<Self, DecodeError> {{ {decode} }}

                fn encode(&self, writer: &mut Writer, {encode_version}: i16) -> Result<(), EncodeError> {{ {encode} }}
            }}\n",
            self.name,
        );
        Ok(())
    }

    fn versions_in_use(&self) -> std::ops::RangeInclusive<i16> {
        self.versions.first..=self.versions.last
    }

    fn emit_kind(&self, text: &mut String) {
        match self.message.kind {
            Kind::Request(_) => {
                let api = self.name.trim_end_matches("Request");
                let _ = writeln!(
                    text,
                    "impl Request for {api}Request {{
                        const API_KEY: ApiKey = ApiKey::{api};
                        type Response = {api}Response;
                    }}\n"
                );
            }
            Kind::Key(number) => {
                let value = format!("{}Value", self.name.trim_end_matches("Key"));
                let _ = writeln!(
                    text,
                    "impl RecordKey for {} {{ const RECORD_TYPE: i16 = {number}; type Value = {value}; }}\n",
                    self.name
                );
            }
            _ => {}
        }
    }

    fn emit_struct(&self, names: &Names, text: &mut String) {
        let part = if self.top { "" } else { "Part of " };
        let _ = writeln!(text, "/// {part}`{}`, {}.", self.message.name, spelled(self.versions));
        let derive =
            if self.plain_default() { "Clone, Debug, Default, PartialEq" } else { "Clone, Debug, PartialEq" };
        let _ = writeln!(text, "#[derive({derive})]\npub struct {} {{", self.name);
        for field in self.fields {
            let _ = writeln!(
                text,
                "{}pub {}: {},",
                self.documentation(field),
                ident(field),
                self.rust_type(field, names)
            );
        }
        text.push_str("}\n\n");
    }

    /// Returns the documentation of a field: its meaning, and what its type does not show about versions and default.
    fn documentation(&self, field: &Field) -> String {
        let mut facts = Vec::new();
        if !field.versions.covers(self.versions) {
            facts.push(spelled(field.versions));
        }
        if let Some(nullable) = field.nullable.filter(|nullable| !nullable.covers(field.versions)) {
            facts.push(format!("nullable in {}", spelled(nullable)));
        }
        match &field.default {
            Default::Zero => {}
            Default::Null => facts.push("default null".to_owned()),
            Default::Number(number) => facts.push(format!("default {number}")),
            Default::Bool(value) => facts.push(format!("default {value}")),
        }
        let facts = (!facts.is_empty()).then(|| facts.join(", "));
        let paragraphs: Vec<String> = field.meaning.iter().chain(&facts).map(|text| sentence(text)).collect();
        match paragraphs.is_empty() {
            true => String::new(),
            false => format!("/// {}\n", paragraphs.join("\n///\n/// ")),
        }
    }

    fn rust_type(&self, field: &Field, names: &Names) -> String {
        let element = match &field.kind {
            Type::Bool => "bool",
            Type::Int8 => "i8",
            Type::Int16 => "i16",
            Type::Int32 => "i32",
            Type::Int64 => "i64",
            Type::Uint16 => "u16",
            Type::Uint32 => "u32",
            Type::Float64 => "f64",
            Type::Uuid => "Uuid",
            Type::String => "Str",
            Type::Bytes | Type::Records => "Bytes",
            Type::Struct(name) => self.rust_name(name, names),
        };
        let whole = if field.array { format!("Vec<{element}>") } else { element.to_owned() };
        if field.nullable.is_some() { format!("Option<{whole}>") } else { whole }
    }

    pub(crate) fn rust_name<'n>(&self, name: &'n str, names: &'n Names) -> &'n str {
        names.get(&(self.message.name.clone(), name.to_owned())).map_or(name, String::as_str)
    }

    fn plain_default(&self) -> bool {
        self.fields.iter().all(|field| match field.default {
            Default::Zero => field.nullable.is_none() || field.kind == Type::Records,
            Default::Null => true,
            Default::Number(_) | Default::Bool(_) => false,
        })
    }

    fn emit_default(&self, names: &Names, text: &mut String) {
        if self.plain_default() {
            return;
        }
        let _ = writeln!(text, "impl Default for {0} {{ fn default() -> Self {{ Self {{", self.name);
        for field in self.fields {
            let _ = writeln!(text, "{}: {},", ident(field), self.default(field, names));
        }
        text.push_str("} } }\n\n");
    }

    pub(crate) fn default(&self, field: &Field, names: &Names) -> String {
        let zero = match &field.kind {
            _ if field.array => "Vec::new()".to_owned(),
            Type::Bool => "false".to_owned(),
            Type::Float64 => "0.0".to_owned(),
            Type::Uuid => "Uuid::ZERO".to_owned(),
            Type::String => "Str::new()".to_owned(),
            Type::Bytes | Type::Records => "Bytes::new()".to_owned(),
            Type::Struct(name) => format!("{}::default()", self.rust_name(name, names)),
            _ => "0".to_owned(),
        };
        match (&field.default, field.nullable) {
            (Default::Null, _) => "None".to_owned(),
            // In Kafka, unset records are null.
            (Default::Zero, Some(_)) if field.kind == Type::Records => "None".to_owned(),
            (Default::Zero, Some(_)) => format!("Some({zero})"),
            (Default::Zero, None) => zero,
            (Default::Number(number), _) => number.to_string(),
            (Default::Bool(value), _) => value.to_string(),
        }
    }
}

pub(crate) fn ident(field: &Field) -> String {
    match field.name.as_str() {
        "type" | "match" => format!("r#{}", field.name),
        name => name.to_owned(),
    }
}

pub(crate) fn spelled(versions: Versions) -> String {
    format!("version{} {versions}", if versions.first == versions.last { "" } else { "s" })
}

/// Adds an initial capital and a full stop.
pub(crate) fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    let first = letters.next().map(|letter| letter.to_uppercase().to_string()).unwrap_or_default();
    let stop = if text.ends_with(['.', '?', '!']) { "" } else { "." };
    format!("{first}{}{stop}", letters.as_str())
}
