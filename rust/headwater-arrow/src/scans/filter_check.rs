//! Looks for the fields of a filter before a read, so that a misspelled one is an error.
//!
//! The search ends once each field has been seen, which is usually in the first record. A field that the selected
//! offsets lack may only be rare, so a bounded sample of the whole topic can also show it.

use super::error::ScanError;
use super::peek;
use super::plan::ScanPlan;
use super::progress::Activity;
use super::read_cache::ReadCache;
use super::records::Records;
use super::sample::Sample;
use super::table::unless_unreadable;
use crate::sources::TopicSource;
use crate::tables::decoder::BatchLimits;
use crate::tables::selector::Selector;

impl Records {
    /// Shows records to the search, after which [`crate::Search::unseen_field`] names a misspelled field.
    pub fn find_filter_fields(&self) -> Result<(), ScanError> {
        let Some(selector) = &self.plan().selector else { return Ok(()) };
        self.find_fields(selector)?;
        if selector.search().unseen_field().is_some()
            && let Some(whole) = self.whole_topic()
        {
            unless_unreadable(whole.find_fields_in_sample(selector))?;
        }
        Ok(())
    }

    fn find_fields_in_sample(&self, selector: &Selector) -> Result<(), ScanError> {
        let sample = Sample::of(self)?;
        if sample.has_all() {
            return self.find_fields(selector);
        }
        sample.parts(self.extent()?.ranges())?.iter().try_for_each(|part| part.find_fields(selector))
    }

    fn find_fields(&self, selector: &Selector) -> Result<(), ScanError> {
        if selector.search().has_seen_fields() {
            return Ok(());
        }
        self.pass(Activity::Searching, |plan, source, read_cache| {
            find_fields(selector, plan, source, read_cache)
        })
    }
}

/// Shows the records of `plan` to the search, until it has seen all fields of its filter.
pub(crate) fn find_fields(
    selector: &Selector,
    plan: &ScanPlan,
    source: &mut dyn TopicSource,
    read_cache: &mut ReadCache,
) -> Result<(), ScanError> {
    let extent = plan.extent_in(source)?;
    let plan = ScanPlan {
        selector: Some(selector.finding_fields()),
        limits: BatchLimits { rows: 1, ..plan.limits },
        projection: peek::value_columns(),
        ..plan.clone()
    };
    peek::read(&plan, &extent, &extent.ranges(), source, read_cache, &mut |_, _| Ok(false))
}
