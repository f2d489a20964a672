//! Which fields of different schema versions are the same column.
//!
//! A [`Lineage`] is a tree with one member per column. It recognizes a field by its Protobuf number, by its Avro name
//! or aliases, or by the full name of a union's branch. Adding a writer returns the [`Conversion`] of its records.
//!
//! Columns follow renames only while the versions of a subject are added for the first time. After that their names
//! stay, so a table that stores its lineage keeps its columns.

mod selection;
mod stored;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use arrow_schema::{DataType, Fields};

use super::avro;
use super::cell::{Cell, apply_database_types};
use super::conversion::{Constant, Conversion};
use super::model::{DecodeBudget, Identity, Kind, Model, Record, Type, simple_name};
use super::options::Part;
use super::sql_types::sql_type;
use super::writer::{Output, Writer};
use crate::types::shape::{FieldShapes, Shape};
use crate::values::datum::Datum;

/// The maximum size of the names and defaults of a lineage, and of those that one writer brings.
const BYTES_MAX: usize = 16 << 20;
/// What each name costs in addition to its text.
const ENTRY_BYTES: usize = 64;

/// Lineages by the name of their subject.
pub(crate) type Lineages = BTreeMap<String, Lineage>;

/// Numbers the versions of one record type. Field numbers, aliases and defaults only apply within a family, because
/// a topic can hold unrelated types.
pub(crate) type Family = usize;

/// The columns of a topic's keys or values, across all versions of their schemas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The labels of the registered schemas that were added, each with its position in that order.
    versions: BTreeMap<String, usize>,
    families: BTreeMap<String, Family>,
    root: Node,
    bytes: usize,
    /// What the resolver has not reported yet.
    pub(super) warnings: BTreeSet<String>,
}

/// A node of the lineage: the forms and the members that all versions have had at one position of a row.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Node {
    form: Form,
    /// Whether a version of this Protobuf field is repeated.
    is_repeated: bool,
    /// Whether a table has left out members. One that appears later may then have had values in the stored rows.
    pub(crate) is_partial: bool,
    members: Vec<Member>,
    /// The elements of an Avro array or map.
    items: Option<Box<Node>>,
}

/// Whether the first version had a union. Later versions are converted to that form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Form {
    #[default]
    Unknown,
    /// One Avro type, with the names that it has had.
    Single(Vec<String>),
    Union,
}

/// A field of a record, or a branch of a union.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    /// Empty if a table has left out the field, until a writer names it again.
    column: String,
    /// Its names in all versions, oldest first. The next two lists have the same order.
    names: Vec<String>,
    keys: Vec<(Family, String)>,
    aliases: Vec<(Family, String)>,
    /// The default in the first version that has the field, and in each version that changes it.
    defaults: BTreeMap<Family, BTreeMap<usize, Constant>>,
    pub(crate) node: Node,
}

impl Member {
    /// Returns the value of rows that are older than the field; `None` if the family has no such field.
    pub(crate) fn first_default(&self, family: Family) -> Option<&Constant> {
        self.defaults.get(&family)?.values().next()
    }

    /// Returns the default that applies to a version. Taking the newest one would change rows that are already stored.
    fn default_at(&self, family: Family, version: usize) -> Option<&Constant> {
        let earlier = self.defaults.get(&family)?.range(..=version).next_back();
        earlier.map(|(_, default)| default).or_else(|| self.first_default(family))
    }
}

/// The columns of a sink's table.
#[derive(Clone, Debug, Default)]
pub struct ExistingColumns {
    names: HashSet<String>,
    ignores_case: bool,
}

impl ExistingColumns {
    /// Creates the set. With `ignores_case`, names are the same if they differ only in the case of ASCII letters.
    pub fn new(names: &[String], ignores_case: bool) -> ExistingColumns {
        let mut columns = ExistingColumns { names: HashSet::new(), ignores_case };
        names.iter().for_each(|name| columns.insert(name));
        columns
    }

    pub(super) fn insert(&mut self, name: &str) {
        self.names.insert(self.fold(name));
    }

    /// Returns whether `name` is a column, and not the same as `column`.
    pub(super) fn has_other(&self, name: &str, column: &str) -> bool {
        self.contains(name) && self.fold(name) != self.fold(column)
    }

    fn contains(&self, name: &str) -> bool {
        self.names.contains(&self.fold(name))
    }

    fn fold(&self, name: &str) -> String {
        if self.ignores_case { name.to_ascii_lowercase() } else { name.to_owned() }
    }
}

/// Where a writer comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A subject that is read for the first time. Its names replace those of older versions.
    NewSubject,
    /// A subject whose columns are already in use.
    KnownSubject,
    Record,
}

impl Lineage {
    pub(super) fn has_version(&self, writer: &Writer) -> bool {
        self.versions.contains_key(&writer.version())
    }

    /// Returns whether no schema was added yet.
    pub(super) fn is_empty(&self) -> bool {
        self.versions.is_empty()
    }

    /// Adds a writer. Returns its fields under their column names, and its conversion; `None` if a limit is reached.
    pub(super) fn add(&mut self, writer: &Writer, origin: Origin) -> Option<(FieldShapes, Conversion)> {
        let fields = writer.fields.as_ref()?;
        let model = &writer.model;
        let count = self.versions.len();
        let version = *self.versions.entry(writer.version()).or_insert(count);
        if version == count {
            charge(&mut self.bytes, &writer.version())?;
        }
        if !writer.has_identities() {
            return Some((fields.clone(), Conversion::Unchanged));
        }
        let mut merger = WriterMerger {
            model,
            output: writer.output,
            family: self.family(&model.type_names)?,
            version,
            renames: origin == Origin::NewSubject,
            bytes: &mut self.bytes,
            work: 0,
            warnings: &mut self.warnings,
        };
        Some(match merger.value(&mut self.root, &writer.row, &Shape::Object(fields.clone()))? {
            (Shape::Object(columns), conversion) => (columns, conversion),
            _ => (fields.clone(), Conversion::Unchanged),
        })
    }

    /// Keeps a type in its family if it has moved to another namespace. `earlier` has the type names of the older
    /// versions of its subject. A type with the same simple name in another subject is unrelated.
    pub(super) fn follow_move(&mut self, names: &[String], earlier: &BTreeSet<String>) {
        if let Some(name) = names.first()
            && let Some(old) = earlier.iter().find(|old| simple_name(old) == simple_name(name))
        {
            self.family(&[names, std::slice::from_ref(old)].concat());
        }
    }

    fn family(&mut self, names: &[String]) -> Option<Family> {
        let known = names.iter().find_map(|name| self.families.get(name));
        let family = known.copied().unwrap_or(self.families.len());
        for name in names {
            if !self.families.contains_key(name) {
                charge(&mut self.bytes, name)?;
                self.families.insert(name.clone(), family);
            }
        }
        Some(family)
    }

    pub(crate) fn root(&self) -> &Node {
        &self.root
    }

    pub(crate) fn families(&self) -> Vec<Family> {
        Vec::from_iter(BTreeSet::from_iter(self.families.values().copied()))
    }

    pub(crate) fn only_family(&self) -> Option<Family> {
        if let [only] = self.families()[..] { Some(only) } else { None }
    }

    pub(crate) fn family_of(&self, record_type: &str) -> Option<Family> {
        self.families.get(record_type).copied()
    }

    /// Gives the columns the names in `chosen`, which may be those of any version.
    pub(super) fn name_as(&mut self, chosen: &Fields) {
        self.root.name_as(&DataType::Struct(chosen.clone()), &mut self.warnings);
    }

    /// Returns the number of columns of a sink's rows, for [`Lineage::fit_to`].
    pub(super) fn column_count(&mut self, part: Part) -> usize {
        self.row(part).map_or(0, |row| row.members.len())
    }

    /// Lets fields continue the columns that exist under any of their names. Those after the first `old_count` are new.
    pub(super) fn fit_to(&mut self, existing: &ExistingColumns, part: Part, old_count: usize) {
        let Some(row) = self.row(part) else { return };
        // A column that happens to have a numbered name, such as `line_2`, holds something else.
        let mut taken = row.columns();
        for Member { column, names, .. } in row.members.iter_mut().skip(old_count) {
            if let Some(name) = names.last().filter(|_| existing.contains(column) && !names.contains(column))
            {
                let is_free = |name: &String| !existing.contains(name) && taken.insert(name.clone());
                *column = numbered(name).find(is_free).unwrap_or_default();
            }
        }
        row.prefer_names(&|name| existing.contains(name));
    }

    /// Returns the node whose members are the columns of a sink. The root of keys has the one member `key`.
    fn row(&mut self, part: Part) -> Option<&mut Node> {
        match part {
            Part::Value => Some(&mut self.root),
            Part::Key => self.root.members.first_mut().map(|key| &mut key.node),
        }
    }

    /// Returns whether any version has the column at this path.
    pub(super) fn has_column(&self, path: &[&str]) -> bool {
        let found = path.iter().try_fold(&self.root, |mut node, name| {
            while let Some(items) = &node.items {
                node = items;
            }
            node.member(name).map(|member| &member.node)
        });
        found.is_some()
    }
}

impl Node {
    pub(crate) fn member(&self, column: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.column == column)
    }

    /// Adds the path and the first default of each field below this node, unless that default is null.
    pub(super) fn find_defaults<'a>(
        &'a self,
        parent: &[String],
        found: &mut Vec<(Vec<String>, &'a Constant)>,
    ) {
        if let Some(items) = &self.items {
            items.find_defaults(parent, found);
        }
        for member in &self.members {
            let path = [parent, std::slice::from_ref(&member.column)].concat();
            let mut firsts = member.defaults.values().filter_map(|versions| versions.values().next());
            if let Some(default) = firsts.find(|default| **default != Constant::Null) {
                found.push((path.clone(), default));
            }
            member.node.find_defaults(&path, found);
        }
    }

    /// Returns the columns of the other branches, if a record has become a union. Only fields have defaults.
    pub(crate) fn branches(&self) -> Vec<String> {
        let branches = self.members.iter().filter(|member| member.defaults.is_empty());
        branches.map(|member| member.column.clone()).collect()
    }

    /// Returns the node of the elements of a list or map. A repeated Protobuf field shares its node with them.
    pub(crate) fn elements(&self) -> &Node {
        self.items.as_deref().unwrap_or(self)
    }

    /// Makes lists of the `fields` that were inferred before a version made them repeated.
    pub(crate) fn repeat_fields(&self, fields: &mut FieldShapes) {
        for Member { column, node, .. } in &self.members {
            let Some(shape) = fields.0.get_mut(column) else { continue };
            if node.is_repeated
                && node.form == Form::Unknown
                && !matches!(shape, Shape::List(_))
                && !shape.has_chosen()
            {
                *shape = Shape::List(Box::new(std::mem::replace(shape, Shape::Null)));
            }
            node.repeat_inside(shape);
        }
    }

    fn repeat_inside(&self, shape: &mut Shape) {
        match shape {
            Shape::Object(fields) => self.repeat_fields(fields),
            Shape::List(item) | Shape::Map(item) => self.elements().repeat_inside(item),
            _ => {}
        }
    }

    fn columns(&self) -> HashSet<String> {
        self.members.iter().map(|member| member.column.clone()).collect()
    }

    /// Renames each column that is not wanted, if its field has another name that is wanted and free.
    fn prefer_names(&mut self, is_wanted: &dyn Fn(&String) -> bool) {
        let mut taken = self.columns();
        for member in self.members.iter_mut().filter(|member| !is_wanted(&member.column)) {
            let others = member.keys.iter().chain(&member.aliases).map(|(_, name)| name);
            let mut names = member.names.iter().rev().chain(others);
            if let Some(name) = names.find(|name| is_wanted(name) && taken.insert((*name).clone())) {
                member.column = name.clone();
            }
        }
    }

    fn name_as(&mut self, chosen: &DataType, warnings: &mut BTreeSet<String>) {
        let item = match chosen {
            DataType::List(item) | DataType::LargeList(item) => Some(item),
            DataType::Map(entries, _) if let DataType::Struct(pair) = entries.data_type() => pair.last(),
            _ => None,
        };
        let is_repeated = self.is_repeated && item.is_some();
        match (item, &mut self.items, chosen) {
            (Some(item), Some(items), _) => items.name_as(item.data_type(), warnings),
            (Some(item), None, _) => self.name_as(item.data_type(), warnings),
            (None, _, DataType::Struct(fields)) => self.name_members_as(fields, warnings),
            _ => {}
        }
        self.is_repeated = is_repeated;
    }

    fn name_members_as(&mut self, fields: &Fields, warnings: &mut BTreeSet<String>) {
        let chosen: HashMap<_, _> = fields.iter().map(|field| (field.name(), field.data_type())).collect();
        self.prefer_names(&|name| chosen.contains_key(name));
        for member in &mut self.members {
            if let Some(data_type) = chosen.get(&member.column) {
                member.node.name_as(data_type, warnings);
            }
        }
        warnings.extend(self.reused_names().filter(|name| chosen.contains_key(name)).map(|name| {
            format!(
                "the chosen name `{name}` belongs to different fields in the versions of the schema, so its column \
                 can switch between them, as in an export that began before the change"
            )
        }));
    }

    /// Returns the names that several fields have had, or several Protobuf numbers of one message.
    fn reused_names(&self) -> impl Iterator<Item = &String> {
        let mut seen = HashSet::new();
        let mut reused = Vec::new();
        // The branches of a union can share a simple name, but never exchange their columns.
        let is_field = |member: &&Member| {
            self.form != Form::Union && member.keys.iter().all(|(_, key)| !key.contains('.'))
        };
        for member in self.members.iter().filter(is_field) {
            // The key of a Protobuf field is `message#number/wire type`.
            let mut firsts = HashMap::new();
            let is_renumbered = member.keys.iter().any(|(family, key)| {
                let field = key.split_once('/').and_then(|(field, _)| field.split_once('#'));
                field.is_some_and(|(message, number)| {
                    *firsts.entry((family, message)).or_insert(number) != number
                })
            });
            reused.extend(member.names.iter().filter(|name| !seen.insert(*name) || is_renumbered));
        }
        reused.into_iter()
    }
}

/// Returns the names for a field whose own name is taken.
fn numbered(name: &str) -> impl Iterator<Item = String> {
    (2..).map(move |number| format!("{name}_{number}"))
}

/// Counts a text towards [`BYTES_MAX`].
fn charge(bytes: &mut usize, text: &str) -> Option<()> {
    *bytes = bytes.saturating_add(ENTRY_BYTES + text.len());
    (*bytes <= BYTES_MAX).then_some(())
}

/// The name of a field or a branch, and how it is recognized.
type Entry<'a> = (&'a str, &'a Identity);

fn entries(record: &Record) -> Vec<Entry<'_>> {
    record.names.iter().zip(&record.identities).map(|(name, identity)| (&**name, &**identity)).collect()
}

/// Adds one writer to a lineage. It traverses the writer's shape, whose size and depth are already limited.
struct WriterMerger<'a> {
    model: &'a Model,
    output: Output,
    family: Family,
    version: usize,
    renames: bool,
    bytes: &'a mut usize,
    work: usize,
    warnings: &'a mut BTreeSet<String>,
}

impl WriterMerger<'_> {
    fn value(&mut self, node: &mut Node, ty: &Type, shape: &Shape) -> Option<(Shape, Conversion)> {
        match (&ty.kind, shape, &mut node.form, ty.identity.as_deref()) {
            (_, Shape::Null, ..) => Some((Shape::Null, Conversion::Unchanged)),
            (Kind::Optional(_, inner), ..) => self.value(node, inner, shape),
            (Kind::Union(_, branches), Shape::Object(shapes), Form::Single(names), _) => {
                let own = own_branch(branches, names);
                let keys = branches.identities.iter().map(|branch| &*branch.key).collect();
                let pairs = same_simple_names(names.iter(), &keys);
                self.warnings.extend(pairs.iter().map(|(first, later)| shared_column(first, later)));
                self.union_as_single(node, branches, shapes, own)
            }
            (Kind::Union(_, branches), Shape::Object(shapes), ..) => {
                node.form = Form::Union;
                self.record(node, branches, shapes)
            }
            (_, _, Form::Union, Some(identity)) => {
                let index = self.members(node, &[(simple_name(&identity.key), identity)], false)?[0];
                self.branch(&mut node.members[index], ty, shape)
            }
            (_, _, form, Some(identity)) => {
                let mut names =
                    if let Form::Single(names) = std::mem::take(form) { names } else { Vec::new() };
                self.remember(&mut names, identity.key.clone(), &identity.key)?;
                *form = Form::Single(names);
                self.contents(node, ty, shape)
            }
            // Only Avro's types have an identity, so the remaining lists are Protobuf's repeated fields.
            (Kind::List(item), Shape::List(shape), ..) => {
                node.is_repeated = true;
                let (shape, conversion) = self.contents(node, item, shape)?;
                Some((Shape::List(Box::new(shape)), conversion.for_items()))
            }
            _ if node.is_repeated => {
                let (shape, conversion) = self.contents(node, ty, shape)?;
                Some((Shape::List(Box::new(shape)), Conversion::Repeat(Box::new(conversion))))
            }
            _ => self.contents(node, ty, shape),
        }
    }

    fn contents(&mut self, node: &mut Node, ty: &Type, shape: &Shape) -> Option<(Shape, Conversion)> {
        let model = self.model;
        let (item, inner, wrap): (_, _, fn(_) -> _) = match (&ty.kind, shape) {
            (Kind::Record(index), Shape::Object(shapes)) if ty.logical.is_none() => {
                return self.record(node, &model.records[*index], shapes);
            }
            (Kind::List(item), Shape::List(inner)) => (&**item, inner, Shape::List),
            (Kind::List(entry), Shape::Map(inner)) => (model.record(entry)?.types.last()?, inner, Shape::Map),
            (Kind::Map(pair), Shape::Map(inner)) => (&pair[1], inner, Shape::Map),
            _ => return Some((shape.clone(), Conversion::Unchanged)),
        };
        let (inner, conversion) = self.value(node.items.get_or_insert_default(), item, inner)?;
        Some((wrap(Box::new(inner)), conversion.for_items()))
    }

    fn record(
        &mut self,
        node: &mut Node,
        record: &Record,
        shapes: &FieldShapes,
    ) -> Option<(Shape, Conversion)> {
        let entries = entries(record);
        let renames = self.renames && node.form != Form::Union;
        let indexes = self.members(node, &entries, renames)?;
        let mut columns = FieldShapes::default();
        let mut fields = Vec::new();
        for (((name, identity), ty), index) in entries.into_iter().zip(&record.types).zip(&indexes) {
            let member = &mut node.members[*index];
            let (shape, conversion) = self.value(&mut member.node, ty, shapes.0.get(name)?)?;
            let default = self.default_of(identity, ty, &conversion).unwrap_or(Constant::Null);
            charge(&mut self.work, default.text())?;
            if member.default_at(self.family, self.version) != Some(&default) {
                charge(self.bytes, default.text())?;
                member.defaults.entry(self.family).or_default().insert(self.version, default);
            }
            columns.0.insert(member.column.clone(), shape);
            fields.push(conversion);
        }
        let mut names = Vec::from_iter(columns.0.keys().cloned());
        let mut defaults = Vec::new();
        for member in node.members.iter().filter(|member| !columns.0.contains_key(&member.column)) {
            if let Some(default) =
                member.default_at(self.family, self.version).filter(|one| **one != Constant::Null)
            {
                names.push(member.column.clone());
                defaults.push(default.clone());
            }
        }
        let is_same =
            names == *record.names && fields.iter().all(|field| matches!(field, Conversion::Unchanged));
        let conversion = if is_same {
            Conversion::Unchanged
        } else {
            Conversion::Record { names: Arc::new(names), fields, defaults }
        };
        Some((Shape::Object(columns), conversion))
    }

    fn default_of(&self, field: &Identity, ty: &Type, conversion: &Conversion) -> Option<Constant> {
        let bytes = field.default.as_ref()?;
        let Output { limit, is_for_sink, .. } = self.output;
        let budget = &mut DecodeBudget::new(self.model, bytes, limit);
        let mut datum = Datum::Null;
        avro::decode(self.model, ty, bytes, &[], budget, &mut datum).ok()?;
        if is_for_sink {
            apply_database_types(self.model, ty, &mut datum, budget).ok()?;
        }
        conversion.apply(&mut datum, bytes.len(), limit).ok()?;
        Some(match datum {
            Datum::Null => Constant::Null,
            _ if is_for_sink => {
                let cell = serde_json::to_string(&Cell::of_datum(&datum, budget).ok()?).ok()?;
                Constant::Cell(cell, sql_type(self.model, ty, conversion))
            }
            Datum::Text(text) => Constant::Text(text.into_owned()),
            other => Constant::Json(String::from_utf8(other.to_json()).ok()?),
        })
    }

    /// Converts a value to a record whose only field is `member`.
    fn branch(&mut self, member: &mut Member, ty: &Type, shape: &Shape) -> Option<(Shape, Conversion)> {
        let (shape, conversion) = self.value(&mut member.node, ty, shape)?;
        let name = member.column.clone();
        let conversion = Conversion::Wrap(Arc::new(vec![name.clone()]), Box::new(conversion));
        Some((Shape::Object(vec![(name, shape)].into()), conversion))
    }

    /// Converts a union to the single type that it has replaced. The branch `own` continues that type. If that is a
    /// record, each other branch becomes one more field. Otherwise the column gets a type that holds all branches.
    fn union_as_single(
        &mut self,
        node: &mut Node,
        branches: &Record,
        shapes: &FieldShapes,
        own: Option<usize>,
    ) -> Option<(Shape, Conversion)> {
        let mut others = entries(branches);
        if let Some(own) = own {
            others.remove(own);
        }
        let is_record = !node.members.is_empty()
            || own.is_some_and(|own| matches!(shapes.0.get_index(own), Some((_, Shape::Object(_)))));
        let mut members =
            if is_record { self.members(node, &others, false)? } else { Vec::new() }.into_iter();
        let mut all = Shape::Null;
        let mut conversions = Vec::new();
        for (index, (ty, shape)) in branches.types.iter().zip(shapes.0.values()).enumerate() {
            let (shape, conversion) = if own == Some(index) {
                self.value(node, ty, shape)?
            } else if let Some(member) = members.next() {
                self.branch(&mut node.members[member], ty, shape)?
            } else if matches!(shape, Shape::Object(_)) {
                // The column becomes JSON, in which only the name tells two records with the same fields apart.
                let column = branches.names[index].clone();
                self.branch(&mut Member { column, ..Member::default() }, ty, shape)?
            } else {
                (shape.clone(), Conversion::Unchanged)
            };
            all = all.merge(shape);
            conversions.push(conversion);
        }
        Some((all, Conversion::Unwrap(conversions)))
    }

    /// Separates a type from the one that it had replaced, once a union has both. The older one keeps the member.
    fn separate_same_names(&mut self, node: &mut Node, entries: &[Entry<'_>]) {
        let family = self.family;
        let keys = entries.iter().map(|(_, identity)| &*identity.key).collect();
        for member in node.members.iter_mut().filter(|member| member.keys.len() > 1) {
            let own = member.keys.iter().filter(|(owner, _)| *owner == family).map(|(_, key)| key);
            for (first, later) in same_simple_names(own, &keys) {
                member.keys.retain(|(owner, key)| *owner != family || *key != later);
                // No rows exist yet while a subject is read for the first time.
                if !self.renames {
                    self.warnings.insert(shared_column(&first, &later));
                }
            }
        }
    }

    /// Returns the index of each entry's member, after adding those that are new.
    fn members(&mut self, node: &mut Node, entries: &[Entry<'_>], renames: bool) -> Option<Vec<usize>> {
        self.separate_same_names(node, entries);
        let family = self.family;
        let mut indexes = Vec::new();
        let mut unnamed = Vec::new();
        for (found, &(name, identity)) in matching(&node.members, entries, family).into_iter().zip(entries) {
            let index = found.unwrap_or(node.members.len());
            if found.is_none() {
                node.members.push(Member::default());
            }
            let member = &mut node.members[index];
            self.remember(&mut member.names, name.to_owned(), name)?;
            self.remember(&mut member.keys, (family, identity.key.clone()), &identity.key)?;
            for alias in &identity.aliases {
                self.remember(&mut member.aliases, (family, alias.clone()), alias)?;
            }
            if member.column.is_empty() || renames && member.keys.iter().all(|(owner, _)| *owner == family) {
                member.column.clear();
                unnamed.push((index, name.to_owned(), &*identity.key));
            }
            indexes.push(index);
        }
        if renames {
            // A removed field gives up its name if a current field now has it.
            let wanted: HashSet<_> = unnamed.iter().map(|(_, name, _)| name.clone()).collect();
            let outdated =
                node.members.iter_mut().enumerate().filter(|(_, member)| wanted.contains(&member.column));
            unnamed.extend(outdated.map(|(index, member)| (index, std::mem::take(&mut member.column), "")));
        }
        let mut taken = node.columns();
        for (index, name, key) in unnamed {
            let full_name = (simple_name(key) == name).then(|| key.to_owned());
            let mut names = [name.clone()].into_iter().chain(full_name).chain(numbered(&name));
            node.members[index].column = names.find(|name| taken.insert(name.clone()))?;
        }
        Some(indexes)
    }

    /// Adds an item, whose size is that of `text`, to a list that does not have it yet.
    fn remember<T: PartialEq>(&mut self, list: &mut Vec<T>, item: T, text: &str) -> Option<()> {
        self.work += list.len();
        charge(&mut self.work, text)?;
        if !list.contains(&item) {
            charge(self.bytes, text)?;
            list.push(item);
        }
        Some(())
    }
}

/// Returns the pairs of a column's `names` that differ only in their namespace, and are both `branches` of a union.
fn same_simple_names<'a>(
    names: impl Iterator<Item = &'a String>,
    branches: &HashSet<&str>,
) -> Vec<(String, String)> {
    let mut firsts = HashMap::new();
    let pairs = names.filter(|name| branches.contains(name.as_str())).filter_map(|name| {
        let first = *firsts.entry(simple_name(name)).or_insert(name);
        (first != name).then(|| (first.clone(), name.clone()))
    });
    pairs.collect()
}

fn shared_column(first: &str, later: &str) -> String {
    format!(
        "a union now has both `{first}` and `{later}`, but earlier rows have them in the same field, because one had \
         replaced the other"
    )
}

/// Returns the member of each entry: by key, else by an alias on either side, else by name. Older members choose
/// first, so that a later version cannot change the result for an earlier one.
fn matching(members: &[Member], entries: &[Entry<'_>], family: Family) -> Vec<Option<usize>> {
    let mut keys = HashMap::new();
    let mut aliases = HashMap::new();
    let mut names = HashMap::new();
    for (index, (name, identity)) in entries.iter().enumerate().rev() {
        keys.insert(&*identity.key, index);
        aliases.extend(identity.aliases.iter().map(|alias| (&**alias, index)));
        names.insert(*name, index);
    }
    let look_up = |known: &[(Family, String)], index: &HashMap<&str, usize>| -> Vec<usize> {
        let own = known.iter().rev().filter(|(owner, _)| *owner == family);
        own.filter_map(|(_, key)| index.get(&**key).copied()).collect()
    };
    let by_name = |member: &Member| {
        member
            .names
            .last()
            .into_iter()
            .chain([&member.column])
            .filter_map(|name| names.get(&**name).copied())
            .collect()
    };
    let mut found = vec![None; entries.len()];
    let mut is_matched = vec![false; members.len()];
    let mut pass = |candidates: &dyn Fn(&Member) -> Vec<usize>| {
        for (index, member) in members.iter().enumerate() {
            if !is_matched[index]
                && let Some(entry) = candidates(member).into_iter().find(|entry| found[*entry].is_none())
            {
                found[entry] = Some(index);
                is_matched[index] = true;
            }
        }
    };
    pass(&|member| look_up(&member.keys, &keys));
    pass(&|member| look_up(&member.keys, &aliases));
    pass(&|member| look_up(&member.aliases, &keys));
    pass(&by_name);
    found
}

/// Returns the branch that reads a type with one of these names, by Avro's rules.
fn own_branch(branches: &Record, names: &[String]) -> Option<usize> {
    let rules: [fn(&Identity, &String) -> bool; 3] = [
        |branch, name| branch.key == *name,
        |branch, name| branch.aliases.contains(name),
        |branch, name| simple_name(&branch.key) == simple_name(name),
    ];
    let identities = &branches.identities;
    rules
        .iter()
        .find_map(|rule| identities.iter().position(|branch| names.iter().any(|name| rule(branch, name))))
}
