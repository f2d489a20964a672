"""Decides how a table continues after its topic has deleted, truncated or compacted unread records."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from headwater._headwater import ExportPlan, Loss
from headwater._sources.pushdown import overlap
from headwater.lake._records.plans import Plans, start_offsets_of
from headwater.lake._state.coverage import Flaw
from headwater.lake._state.state import Position, State


def skip_losses(
    state: State, plan: ExportPlan, table_gap: str | None, wanted: Callable[[int], range]
) -> tuple[State, list[Loss]]:
    """Returns the state that continues after the losses and records them, and the losses to report."""
    offsets = start_offsets_of(plan)
    losses = [Loss("truncated", table_gap)] if table_gap else []
    for loss in plan.losses:
        match loss.deleted:
            case (partition, first, end) if not overlap(range(first, end), wanted(partition)):
                # Stay before the deleted records, so that a later run that wants them reports the loss.
                offsets[partition] = first
            case _:
                losses.append(loss)
    if any(loss.kind in ("recreated", "truncated") for loss in plan.losses):
        state = state.after_rollback()
    if state.is_new:
        state = replace(state, coverage=state.coverage.beginning_at(offsets))
    elif any(loss.kind != "compacted" for loss in losses):
        state = state.with_flaw(Flaw.SKIPPED_RECORDS)
    return replace(state, position=Position.of(offsets)), losses


def on_data_loss(plans: Plans, state: State | None) -> str:
    """Returns the effective option. Like a scan, a new table without a start takes the records that still exist."""
    given = plans.options.on_data_loss
    return "deleted" if given == "fail" and state and state.is_new and plans.starts_at_earliest else given
