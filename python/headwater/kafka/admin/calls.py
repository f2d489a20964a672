"""Creates the methods of `KafkaAdminClient`, and runs calls that have a separate outcome for each item."""

import inspect
from collections.abc import Callable, Collection, Iterable
from typing import Any, Concatenate, NamedTuple, NoReturn, ParamSpec, TypeAlias, TypeVar

from headwater._headwater import Admin
from headwater.errors import HeadwaterError
from headwater.kafka import errors
from headwater.kafka.client import Client, not_in_headwater

P = ParamSpec("P")
T = TypeVar("T")
R = TypeVar("R")
Ignored: TypeAlias = object
"""An argument that kafka-python has and that has no effect here."""

_INSTEAD = {"describe_topic_partitions": "use describe_topics", "list_config_resources": "use list_topics"}


def call(
    handler: Callable[Concatenate[Admin, P], T], convert: Callable[[T], R], doc: str | None = None
) -> Callable[Concatenate[Client, P], R]:
    """Returns a method with the arguments and docstring of `handler`, which gets Headwater's admin client first."""

    def method(self: Client, /, *args: P.args, **kwargs: P.kwargs) -> R:
        return convert(handler(self._admin, *args, **kwargs))

    first, *others = inspect.signature(handler).parameters.values()
    vars(method)["__signature__"] = inspect.Signature([inspect.Parameter("self", first.kind), *others])
    method.__name__, method.__doc__ = handler.__name__, doc or handler.__doc__
    return method


def unavailable(name: str) -> Callable[..., NoReturn]:
    """Returns a method that raises `NotInHeadwaterError`."""
    return lambda *args, **kwargs: not_in_headwater(name, _INSTEAD.get(name, ""))


class Outcome(NamedTuple):
    """The value or the error of a call for one item, such as a topic or a group."""

    item: Any
    value: Any
    error: errors.KafkaError | None = None
    code: int = 0
    message: str | None = None


Outcomes: TypeAlias = list[Outcome]


def call_each(
    function: Callable[[T], object], items: Iterable[T], raise_errors: bool = False, codes: Collection[str] = ()
) -> Outcomes:
    """Calls `function(item)` for all items. With `raise_errors`, raises the first error after trying all of them.

    An error without a Kafka error code is raised immediately. If `codes` is given, so is an error with any other code.
    """
    outcomes = []
    for item in items:
        try:
            outcomes.append(Outcome(item, function(item)))
        except errors.KafkaError as error:
            cause = error.__cause__
            if not isinstance(cause, HeadwaterError) or cause.code is None or (codes and cause.code not in codes):
                raise
            outcomes.append(Outcome(item, None, error, errors.errno_of(cause), str(cause)))
    for outcome in outcomes:
        if raise_errors and outcome.error is not None:
            raise outcome.error
    return outcomes
