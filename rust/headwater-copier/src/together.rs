//! Runs a step for many topics at the same time, so that their changes share the commits and syncs of the target.

use futures_util::future::join_all;

use crate::error::Result;
use crate::source::Answer;

/// The number of topics whose steps run at the same time.
pub(crate) const TOPICS_AT_ONCE: usize = 64;

/// A step for each topic. None has started.
pub(crate) type Steps<'a> = Vec<Answer<'a, ()>>;

/// Runs the steps, and returns the first error in their order.
///
/// After an error, no further step starts, but the running ones end: a cancelled step would miss the target's answer.
pub(crate) async fn together(mut steps: Steps<'_>) -> Result<()> {
    for chunk in steps.chunks_mut(TOPICS_AT_ONCE) {
        join_all(chunk).await.into_iter().collect::<Result<()>>()?;
    }
    Ok(())
}
