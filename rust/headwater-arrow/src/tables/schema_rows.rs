//! Decodes the records that have a schema during inference, so that the scan does not read them again.

use std::sync::Arc;

use arrow_schema::Fields;

use super::fields::row::Row;
use super::fields::row_state::RowState;
use super::fields::slots::Encoded;
use crate::formats::changes::Action;
use crate::formats::lineage::Lineage;
use crate::formats::options::Envelope;
use crate::formats::protobuf::Scratch;
use crate::formats::resolver::Resolver;
use crate::formats::writer::{Content, Writer};
use crate::types::shape::FieldShapes;
use crate::values::datum::Datum;

/// The name of a subject, and its lineage at some time.
pub(crate) type SubjectLineage = Arc<(String, Lineage)>;

/// Fills columns as the decoder of a scan will, unless later records change the lineage.
pub(super) struct SchemaRows {
    /// A later version can bring defaults for these rows, so they are only usable if the lineage does not change.
    pub(super) lineage: SubjectLineage,
    resolver: Resolver,
    scratch: Scratch,
    /// The envelope that gives the rows their actions.
    envelope: Option<Envelope>,
}

impl SchemaRows {
    /// Prepares for the columns of `fields`, which are some of the `shapes` that inference has found with `resolver`.
    pub(super) fn new(
        resolver: &Resolver,
        fields: &Fields,
        shapes: &FieldShapes,
        envelope: Option<Envelope>,
    ) -> SchemaRows {
        SchemaRows {
            lineage: Arc::new((resolver.subject.clone(), resolver.lineage.clone())),
            resolver: resolver.for_columns(fields, shapes),
            scratch: Scratch::default(),
            envelope,
        }
    }

    /// Decodes a record of a known writer directly into the columns. Returns whether inference must examine it, or
    /// `None` if it needs [`SchemaRows::add`].
    #[inline(always)]
    pub(super) fn add_directly(
        &mut self,
        writer: &Arc<Writer>,
        (bytes, length): (&[u8], usize),
        row: &mut Row,
        state: &mut RowState,
    ) -> Option<bool> {
        let resolved = self.resolver.get(self.resolver.find(writer)?);
        let action = Action::of(&Content::Consumed { has_invalid: false }, Some(writer), self.envelope);
        let route =
            resolved.route.as_ref().filter(|_| action == Action::Upsert && !writer.has_open_decimals)?;
        let skipped = if writer.is_skimmed() { &resolved.skipped[..] } else { &[] };
        state.begin(length, writer.limit());
        let has_invalid = row.decode(Encoded { writer, bytes, route, skipped }, &mut self.scratch, state)?;
        Some(has_invalid && !writer.is_skimmed())
    }

    /// Adds any record of a writer that inference knows. `length` includes its frame.
    ///
    /// Returns `None` if it needs the decoder of the scan, which alone reports problems and actions. `row` is then
    /// unusable.
    pub(super) fn add(
        &mut self,
        writer: &Arc<Writer>,
        (bytes, length): (&[u8], usize),
        row: &mut Row,
        state: &mut RowState,
    ) -> Option<Content<'static>> {
        let (index, _) = self.resolver.resolve(writer).ok()?;
        if let Some(has_invalid) = self.add_directly(writer, (bytes, length), row, state) {
            return Some(Content::Consumed { has_invalid });
        }
        // Inference must see the digits of open decimals.
        if writer.has_open_decimals || !self.resolver.get(index).misfits.is_empty() {
            return None;
        }
        state.begin(length, writer.limit());
        let content = writer.decode(bytes).ok()?;
        if Action::of(&content, Some(writer), self.envelope) != Action::Upsert {
            return None;
        }
        let Content::Datum { mut datum, has_invalid } = content else { return None };
        self.resolver.conversion(index).ok()?.apply(&mut datum, length, writer.limit()).ok()?;
        let Datum::Record(names, fields) = &datum else { return None };
        row.put(names, fields, state);
        (state.problems.is_empty() && state.rounded.is_empty()).then_some(Content::Consumed { has_invalid })
    }
}
