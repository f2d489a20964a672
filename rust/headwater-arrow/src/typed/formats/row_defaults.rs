//! The Avro defaults that the rows of a sink get.
//!
//! As in Avro's own rules, the newest version of a subject reads all records: a field that a record lacks gets its
//! default. Tables use [`super::lineage`] instead, which also names their columns; a sink keeps the names of its target.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use headwater_schema::Schema;

use super::model::{Identity, Progress, Record};
use super::rows::sql_type;
use super::{Cell, Decoding, Lineages, Part, Resolver, Writer, avro};

/// A field of the newest version whose default is not null.
pub(super) struct DefaultField {
    pub(super) name: String,
    /// Its names and aliases in all versions.
    pub(super) names: BTreeSet<String>,
    pub(super) value: Cell,
    pub(super) sql_type: Option<String>,
}

/// The defaults of the record types that a sink has seen.
pub(super) struct RowDefaults {
    decoding: Decoding,
    by_type: HashMap<String, Arc<[DefaultField]>>,
    /// The schema ids of the subject that was read last.
    ids: Vec<i32>,
    /// Limits all defaults together.
    progress: Progress,
}

impl RowDefaults {
    pub(super) fn new(decoding: Decoding) -> Self {
        Self {
            progress: Progress::within(decoding.limit),
            decoding,
            by_type: HashMap::new(),
            ids: Vec::new(),
        }
    }

    /// Reads the subject of a schema, unless it is known. `id` is `None` for a GUID. Blocking.
    pub(super) fn look_up(
        &mut self,
        topic: &Arc<str>,
        id: Option<i32>,
        schema: &Arc<Schema>,
    ) -> Result<(), String> {
        if !matches!(**schema, Schema::Avro(_)) || id.is_some_and(|id| self.ids.contains(&id)) {
            return Ok(());
        }
        let resolver = Resolver::new(&self.decoding, (topic, Part::Value), &Lineages::new(), None, None);
        let Some(own) = resolver.compile(&(id.unwrap_or_default(), schema.clone()), None) else {
            return Ok(());
        };
        let (mut fields, mut ids, mut types) =
            (None, Vec::new(), BTreeSet::from_iter(own.model.type_names.clone()));
        let versions = resolver.versions_of(&own)?;
        for version in versions.iter().rev() {
            let is_related =
                |writer: &Writer| writer.model.type_names.iter().any(|name| types.contains(name));
            let Some(writer) = resolver.compile(version, None).filter(is_related) else { continue };
            let Some(record) = writer.model.record(&writer.model.root) else { continue };
            match &mut fields {
                None => fields = Some(self.defaults(&writer, record)?),
                Some(fields) => self.add_names(fields, record)?,
            }
            ids.push(version.0);
            types.extend(writer.model.type_names);
        }
        let fields: Arc<[_]> = fields.unwrap_or_default().into();
        for name in types {
            self.progress.spend_bytes(name.len())?;
            self.by_type.insert(name, fields.clone());
        }
        self.ids = ids;
        Ok(())
    }

    fn defaults(
        &mut self,
        Writer { model, .. }: &Writer,
        record: &Record,
    ) -> Result<Vec<DefaultField>, String> {
        let (mut fields, current) = (Vec::new(), BTreeSet::from_iter(record.names.iter()));
        for (identity, ty) in record.identities.iter().zip(&record.types) {
            let Some(bytes) = &identity.default else { continue };
            let datum =
                avro::decode(model, ty, bytes, &mut self.progress).ok().filter(|datum| !datum.is_null());
            // Registries hold many defaults that do not fit their types.
            if let Some(Ok(value)) = datum.map(|datum| Cell::of_datum(model, ty, &datum, &mut self.progress))
            {
                self.progress.spend_bytes(size_of::<DefaultField>() + bytes.len() + name_bytes(identity))?;
                let own = names(identity).filter(|name| **name == identity.key || !current.contains(name));
                fields.push(DefaultField {
                    name: identity.key.clone(),
                    names: own.cloned().collect(),
                    value,
                    sql_type: sql_type(model, ty),
                });
            }
        }
        self.progress.exceeded.map_or(Ok(fields), |reason| Err(reason.to_owned()))
    }

    /// Adds the aliases of an older version, so that a field is recognized after several renames.
    fn add_names(&mut self, fields: &mut [DefaultField], older: &Record) -> Result<(), String> {
        for identity in older.identities.iter().filter(|identity| !identity.aliases.is_empty()) {
            if let Some(field) = fields.iter_mut().find(|field| field.names.contains(&identity.key))
                && !identity.aliases.iter().all(|alias| field.names.contains(alias))
            {
                self.progress.spend_bytes(name_bytes(identity))?;
                field.names.extend(identity.aliases.iter().cloned());
            }
        }
        Ok(())
    }

    /// Returns the fields with defaults that `record`, the root of `writer`, does not have under any name.
    pub(super) fn missing_in(&self, writer: &Writer, record: &Record) -> Vec<&DefaultField> {
        let Some(fields) = writer.model.type_names.first().and_then(|name| self.by_type.get(name)) else {
            return Vec::new();
        };
        let own: BTreeSet<_> = record
            .identities
            .iter()
            .flat_map(|identity| names(identity))
            .chain(record.names.iter())
            .collect();
        fields.iter().filter(|field| !field.names.iter().any(|name| own.contains(name))).collect()
    }
}

fn names(identity: &Identity) -> impl Iterator<Item = &String> {
    [&identity.key].into_iter().chain(&identity.aliases)
}

fn name_bytes(identity: &Identity) -> usize {
    names(identity).map(|name| size_of::<String>() + name.len()).sum()
}
