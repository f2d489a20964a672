"""Finds a misspelled rule before the first commit, which would otherwise store what the rule was meant to remove."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from headwater._clients.read_options import ReadOptions
from headwater._display import notebook
from headwater._headwater import Plan, TableColumns
from headwater._runtime.waits import interruptible, waiting
from headwater.errors import HeadwaterError, MisuseError
from headwater.lake._commits.transfer import Transfer
from headwater.lake._rules.names import unreachable_error
from headwater.lake._rules.options import Rule
from headwater.lake._state.rules import field_paths
from headwater.lake._state.run_options import engine_options
from headwater.lake._state.state import State
from headwater.lake._stores.store import SLOW_SECONDS


class _Fields(NamedTuple):
    """The paths that a rule can name in a table or a topic."""

    rule: Rule
    paths: set[str]
    # The variants and maps among them. They may have further fields, which are not columns.
    opaque: set[str]


def check_rules(rules: Sequence[Rule], transfers: Sequence[Transfer]) -> None:
    """Raises a `MisuseError` for a rule that has no topic, or whose field is in none of its topics and tables."""
    for rule in rules:
        # Only an optional rule for all topics is valid before any topic exists.
        needs_topic = rule.topics != "*" or not rule.is_optional
        if needs_topic and not any(rule.applies_to(each.topic) for each in transfers):
            hint = "check the spelling; if the topic only appears later, create it first"
            raise _error(rule, f"the export has no topic that matches `{rule.topics}`", hint)
    unseen = {rule: rule.required_fields for rule in rules}
    opaque: dict[Rule, set[str]] = {rule: set() for rule in unseen}
    # A later run finds its rules in the tables, and need not read a topic.
    for find in (_in_table, _in_topic):
        for transfer in transfers:
            open_rules = [rule for rule, fields in unseen.items() if fields and rule.applies_to(transfer.topic)]
            try:
                for rule, paths, opaque_paths in find(transfer, open_rules) if open_rules else ():
                    unseen[rule] -= paths
                    opaque[rule] |= opaque_paths
            except HeadwaterError as error:
                # The round of one of many topics reports its error.
                if error.retriable or not transfer.settings.is_one_of_many:
                    raise
    for rule, fields in unseen.items():
        if fields:
            parents = [path for path in opaque[rule] if min(fields).startswith(f"{path}.")]
            if parents and rule.option != "filter":
                raise unreachable_error(min(parents))
            hint = f"check the spelling; if the field only appears later, write `{min(fields)}?`"
            raise _error(rule, f"no record of its topics has the field `{min(fields)}`", hint)


def _stored(transfer: Transfer) -> State | None:
    state = transfer.open().state
    transfer.close()
    return state


def _in_table(transfer: Transfer, rules: list[Rule]) -> Iterator[_Fields]:
    state = _stored(transfer)
    if state is None:
        return
    for rule in rules:
        if rule.option != "filter":
            yield _Fields(rule, {*field_paths(state.fields), *state.reading.rules.paths}, set())
        elif rule.text in (state.reading.rows.filter or ""):
            yield _Fields(rule, rule.required_fields, set())


def _in_topic(transfer: Transfer, rules: list[Rule]) -> Iterator[_Fields]:
    state = _stored(transfer)
    read = transfer.settings.read
    options = engine_options(state.reading, read) if state and not state.is_provisional else read
    options = replace(options, columns=None, filter=None, start=None, current_state=None, bad_rows="column")
    found: dict[str, TableColumns] = {}
    for rule in rules:
        # A filter tests a change event as it is.
        envelope = "none" if rule.option == "filter" else options.envelope
        if envelope not in found:
            plan = Plan(transfer.topic, transfer.settings.cluster, replace(options, envelope=envelope))
            with (
                notebook.quiet(),
                interruptible(),
                waiting(f"the fields of `{transfer.topic}`", after=6 * SLOW_SECONDS),
            ):
                found[envelope] = TableColumns(plan)
        fields = field_paths(found[envelope])
        # Unlike the other rules, a filter also reads the fields that get no column.
        if rule.option == "filter" and rule.required_fields - fields and _has_fields(transfer, options, rule.text):
            fields |= rule.required_fields
        yield _Fields(rule, fields, field_paths(found[envelope], of_types=("variant", "map")))


def _has_fields(transfer: Transfer, options: ReadOptions, filter: str) -> bool:
    plan = Plan(transfer.topic, transfer.settings.cluster, replace(options, filter=filter))
    with suppress(MisuseError), interruptible():
        plan.check_filter()
        return any(first < end for first, end in plan.ranges.values())
    return False


def _error(rule: Rule, problem: str, hint: str) -> MisuseError:
    return MisuseError(
        f"`{rule.option}` has a rule for `{rule.text}`, but {problem}", hint=hint, arguments={rule.option: None}
    )
