//! Avro's rules of schema resolution, applied to every value that the writer can produce.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;

use super::{Definition, Field, Kind, Named, Schema, Type, split_name};
use crate::compatibility::{Report, child};

/// Paths wait in a queue, so their memory counts as work.
const PATH_BYTES_PER_STEP: usize = 8;

pub(crate) fn compare(reader: &Schema, writer: &Schema, report: &mut Report) {
    let mut comparison = Comparison { reader, writer, report, seen: BTreeSet::new(), open: VecDeque::new() };
    comparison.types(&reader.root, &writer.root, "");
    while let Some((read, written, path)) = comparison.open.pop_front()
        && comparison.report.spend(1)
    {
        comparison.definitions(&reader.named[read].definition, &writer.named[written].definition, &path);
    }
}

struct Comparison<'a> {
    reader: &'a Schema,
    writer: &'a Schema,
    report: &'a mut Report,
    /// Each pair of named types is compared once, and not by recursion, because their chains can be long.
    seen: BTreeSet<(usize, usize)>,
    open: VecDeque<(usize, usize, String)>,
}

/// How well the reader's type suits the writer's, from best to worst. A union is read with its best branch.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    Same,
    Alias,
    OtherNamespace,
    Promoted,
}

impl Comparison<'_> {
    fn types(&mut self, read: &Type, written: &Type, path: &str) {
        let (reader, writer) = self.report.sides;
        let read_name = read.kind.name(&self.reader.named);
        let name = written.kind.name(&self.writer.named);
        match (&read.kind, &written.kind) {
            _ if !self.report.spend(1) => {}
            (_, Kind::Union(branches)) => {
                for branch in branches {
                    self.types(read, branch, path);
                }
            }
            (Kind::Union(branches), _) => {
                let fits = branches
                    .iter()
                    .zip(0..)
                    .filter_map(|(one, index)| Some((self.fit(one, written)?, index)));
                match fits.min() {
                    Some((_, index)) => self.types(&branches[index], written, path),
                    None => self.report.add(
                        "MISSING_UNION_BRANCH",
                        path,
                        format_args!(
                            "can be `{name}` in {writer}, but its union in {reader} has no such branch"
                        ),
                    ),
                }
            }
            (Kind::Named(_), Kind::Named(_)) if read_name != name && self.fit(read, written).is_none() => {
                let read = format_args!("`{read_name}`, without an alias for it,");
                self.report.differs("NAME_MISMATCH", path, read, format_args!("the type `{name}`"));
            }
            _ if self.fit(read, written).is_none() => {
                self.report.differs(
                    "TYPE_MISMATCH",
                    path,
                    format_args!("`{read_name}`"),
                    format_args!("the type `{name}`"),
                );
            }
            (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
                self.types(read, written, &format!("{path}[]"));
            }
            kinds => {
                self.decimals(read, written, path);
                if let (&Kind::Named(read), &Kind::Named(written)) = kinds
                    && self.seen.insert((read, written))
                    && self.report.spend(path.len() / PATH_BYTES_PER_STEP)
                {
                    self.open.push_back((read, written, path.to_owned()));
                }
            }
        }
    }

    fn fit(&mut self, read: &Type, written: &Type) -> Option<Fit> {
        use Kind::{Bytes, Double, Float, Int, Long, String};
        match (&read.kind, &written.kind) {
            (Kind::Named(read), Kind::Named(written)) => {
                let read = &self.reader.named[*read];
                let written = &self.writer.named[*written];
                let steps = 1 + read.aliases.len() + (read.name.len() + written.name.len()) / 256;
                if self.report.spend(steps) { fit_of_names(read, written) } else { None }
            }
            (Long, Int)
            | (Float, Int | Long)
            | (Double, Int | Long | Float)
            | (Bytes, String)
            | (String, Bytes) => Some(Fit::Promoted),
            (read, written) => {
                (self.report.spend(1) && discriminant(read) == discriminant(written)).then_some(Fit::Same)
            }
        }
    }

    /// With another scale, the same bytes are another number.
    fn decimals(&mut self, read: &Type, written: &Type, path: &str) {
        let scale = |schema: &Schema, ty| {
            let properties = schema.properties(ty);
            let scale = properties.get("scale").and_then(serde_json::Value::as_u64).unwrap_or(0);
            (properties.get("logicalType")? == "decimal").then_some(scale)
        };
        if let (Some(read), Some(written)) = (scale(self.reader, read), scale(self.writer, written))
            && read != written
        {
            self.report.differs("TYPE_MISMATCH", path, read, format_args!("the decimal scale {written}"));
        }
    }

    fn definitions(&mut self, read: &Definition, written: &Definition, path: &str) {
        let (reader, writer) = self.report.sides;
        match (read, written) {
            (Definition::Record(read), Definition::Record(written)) => self.fields(read, written, path),
            (Definition::Enum { default: Some(_), .. }, Definition::Enum { .. }) => {}
            (Definition::Enum { symbols: known, .. }, Definition::Enum { symbols, .. }) => {
                self.report.spend(known.len() + symbols.len());
                for symbol in BTreeSet::from_iter(symbols).difference(&BTreeSet::from_iter(known)) {
                    let problem = format_args!(
                        "can be `{symbol}` in {writer}, but its enum in {reader} has neither this symbol nor a default"
                    );
                    self.report.add("MISSING_ENUM_SYMBOLS", path, problem);
                }
            }
            (Definition::Fixed(read), Definition::Fixed(written)) if read == written => {}
            (Definition::Fixed(read), Definition::Fixed(written)) => {
                self.report.differs("FIXED_SIZE_MISMATCH", path, read, format_args!("{written} bytes"));
            }
            _ => self.report.differs("TYPE_MISMATCH", path, noun(read), noun(written)),
        }
    }

    fn fields(&mut self, read: &[Field], written: &[Field], path: &str) {
        let (reader, writer) = self.report.sides;
        self.report.spend(written.len());
        let written: BTreeMap<_, _> = written.iter().map(|field| (&field.name, &field.ty)).collect();
        for field in read {
            self.report.spend(1 + field.aliases.len());
            let path = child(path, &field.name);
            match [&field.name].into_iter().chain(&field.aliases).find_map(|name| written.get(name)) {
                Some(written) => self.types(&field.ty, written, &path),
                None if field.default.is_some() => {}
                None => self.report.add(
                    "READER_FIELD_MISSING_DEFAULT_VALUE",
                    &path,
                    format_args!("is missing in {writer}, so it needs a default in {reader}"),
                ),
            }
        }
    }
}

fn fit_of_names(read: &Named, written: &Named) -> Option<Fit> {
    if read.name == written.name {
        Some(Fit::Same)
    } else if read.aliases.contains(&written.name) {
        Some(Fit::Alias)
    } else {
        (split_name(&read.name, "").1 == split_name(&written.name, "").1).then_some(Fit::OtherNamespace)
    }
}

fn noun(definition: &Definition) -> &'static str {
    match definition {
        Definition::Record(_) => "a record",
        Definition::Enum { .. } => "an enum",
        Definition::Fixed(_) => "a fixed type",
    }
}
