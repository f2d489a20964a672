"""Settings of topics, brokers and groups.

Not supported: settings of loggers and of client metrics, and changes that reset all settings they do not name.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import IntEnum
from functools import partial
from typing import Any, TypeAlias, TypeVar

from headwater._types import ConfigValue
from headwater.kafka.client import Client, not_in_headwater
from headwater.kafka.errors import from_headwater
from headwater.kafka.structs import parse_enum, renamed

T = TypeVar("T")
SUMMARY = ("value", "config_source", "read_only", "is_sensitive")
"""kafka-python's names for the first fields of a `ConfigValue`, which are all that `create_topics` returns."""
Changes: TypeAlias = dict[str, dict[str, Any]]
"""Keyword arguments of `alter_config`: `changes` (None resets a setting), `append` and `subtract`, each by setting."""


class AlterConfigOp(IntEnum):
    """How to change a setting."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


class ConfigFilterType(IntEnum):
    """Which settings to return."""

    ALL = 0
    DYNAMIC = 1
    MODIFIED = 2
    DEFAULT = 3
    STATIC = 4


class ConfigResourceType(IntEnum):
    """The kind of resource that settings belong to."""

    UNKNOWN = 0
    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


class ConfigType(IntEnum):
    """The type of a setting."""

    UNKNOWN = 0
    BOOLEAN = 1
    STRING = 2
    INT = 3
    SHORT = 4
    LONG = 5
    DOUBLE = 6
    LIST = 7
    CLASS = 8
    PASSWORD = 9


class ConfigSourceType(IntEnum):
    """Where the value of a setting comes from."""

    UNKNOWN = 0
    DYNAMIC_TOPIC_CONFIG = 1
    DYNAMIC_BROKER_CONFIG = 2
    DYNAMIC_DEFAULT_BROKER_CONFIG = 3
    STATIC_BROKER_CONFIG = 4
    DEFAULT_CONFIG = 5
    DYNAMIC_BROKER_LOGGER_CONFIG = 6
    DYNAMIC_CLIENT_METRICS_CONFIG = 7
    DYNAMIC_GROUP_CONFIG = 8

    def is_modified(self) -> bool:
        """Whether the value was set directly on this resource."""
        return self.name not in ("DYNAMIC_DEFAULT_BROKER_CONFIG", "STATIC_BROKER_CONFIG", "DEFAULT_CONFIG")


class ConfigResource:
    """A resource with settings: the names to describe, or a dict of the values to set, in `configs`."""

    def __init__(self, resource_type: ConfigResourceType | str, name: str, configs: Any = None) -> None:
        if not isinstance(resource_type, ConfigResourceType):
            resource_type = ConfigResourceType[str(resource_type).upper()]
        self.resource_type = resource_type
        self.name = name
        self.configs = configs

    def __str__(self) -> str:
        return f"ConfigResource {self.name}={self.resource_type}"

    def __repr__(self) -> str:
        return f"ConfigResource({self.resource_type}, {self.name}, {self.configs})"


class ConfigAdmin(Client):
    """Admin methods for settings."""

    def describe_configs(
        self,
        config_resources: Sequence[ConfigResource],
        include_synonyms: bool = False,
        config_filter: ConfigFilterType | str = "modified",
    ) -> dict[str, dict[str, dict[str, dict[str, Any]]]]:
        """Returns settings by resource type, resource name and setting name; by default those that were changed.

        Each has `value`, `config_source`, `read_only`, `is_sensitive`, `config_type`, `synonyms` (with
        `include_synonyms`) and `documentation`, which is None.

        Raises an error where kafka-python returns no settings.
        """
        wanted = parse_enum(ConfigFilterType, config_filter)

        def describe(resource: ConfigResource) -> dict[str, dict[str, Any]]:
            return {
                name: _describe(value, include_synonyms)
                for name, value in self._config_values(resource).items()
                if _is_wanted(value, wanted) and (resource.configs is None or name in resource.configs)
            }

        return _by_resource((resource, describe(resource)) for resource in config_resources)

    def alter_configs(
        self,
        config_resources: Sequence[ConfigResource],
        validate_only: bool = False,
        raise_on_unknown: bool = True,
        incremental: bool | None = None,
    ) -> dict[str, dict[str, str]]:
        """Changes single settings: `{name: value}` or `{name: (AlterConfigOp, value)}`.

        Other settings keep their values, also with `incremental=False`, which only allows `AlterConfigOp.SET`.

        Returns `OK` or the error, by resource type and resource name.

        Raises:
            ValueError: a setting does not exist or cannot be changed, unless `raise_on_unknown=False`; or an operation
                is not allowed.
        """
        changes = {resource: _parse_changes(resource, incremental is False) for resource in config_resources}
        return self._alter(changes, validate_only, raise_on_unknown)

    def reset_configs(
        self,
        config_resources: Sequence[ConfigResource],
        validate_only: bool = False,
        raise_on_unknown: bool = True,
        incremental: bool | None = None,
    ) -> dict[str, dict[str, str]]:
        """Resets the named settings to their defaults; without names, all that were changed."""
        changes: dict[ConfigResource, Changes] = {}
        for resource in config_resources:
            values = {} if resource.configs else self._config_values(resource)
            modified = [name for name, value in values.items() if _is_wanted(value, ConfigFilterType.MODIFIED)]
            changes[resource] = {"changes": dict.fromkeys(resource.configs or modified)}
        return self._alter(changes, validate_only, raise_on_unknown)

    def _alter(
        self, changes: Mapping[ConfigResource, Changes], validate_only: bool, raise_on_unknown: bool
    ) -> dict[str, dict[str, str]]:
        for resource, change in changes.items() if raise_on_unknown else ():
            known = {name for name, value in self._config_values(resource).items() if not value.read_only}
            if unknown := {name for settings in change.values() for name in settings} - known:
                raise ValueError(f"Unrecognized configs: {unknown}")

        def alter(resource: ConfigResource) -> None:
            self._calls(resource)[1](**changes[resource], validate_only=validate_only)

        return _by_resource(
            (resource, str(from_headwater(error)) if error else "OK")
            for resource, _, error in self._call_each(alter, changes)
        )

    def _config_values(self, resource: ConfigResource) -> dict[str, ConfigValue]:
        return self._call(self._calls(resource)[0])

    def _calls(self, resource: ConfigResource) -> tuple[Callable[[], dict[str, ConfigValue]], Callable[..., None]]:
        """Returns Headwater's calls that describe and alter the settings of a resource."""
        admin, name = self._admin, str(resource.name)
        match resource.resource_type:
            case ConfigResourceType.TOPIC:
                return partial(admin.describe_config, name), partial(admin.alter_config, name)
            case ConfigResourceType.GROUP:
                return partial(admin.describe_group_config, name), partial(admin.alter_group_config, name)
            case ConfigResourceType.BROKER:
                try:
                    node = int(name)
                except ValueError:
                    raise ValueError(
                        f"the name of a broker resource must be a node id, got {resource.name!r}"
                    ) from None
                return partial(admin.describe_broker_config, node), partial(admin.alter_broker_config, node=node)
            case other:
                not_in_headwater(f"settings of a {other.name.lower()}")


def _by_resource(answers: Iterable[tuple[ConfigResource, T]]) -> dict[str, dict[str, T]]:
    """Returns answers by resource type and resource name."""
    found: dict[str, dict[str, T]] = {}
    for resource, answer in answers:
        found.setdefault(resource.resource_type.name.lower(), {})[str(resource.name)] = answer
    return found


def _describe(value: ConfigValue, with_synonyms: bool) -> dict[str, Any]:
    synonyms = [renamed(synonym, "name", "value", "source") for synonym in value.synonyms if with_synonyms]
    described = renamed(value, *SUMMARY, "documentation", "config_type", "synonyms")
    return described | {"documentation": None, "synonyms": synonyms}


def _is_wanted(value: ConfigValue, wanted: ConfigFilterType) -> bool:
    source = ConfigSourceType[value.source]
    return {
        ConfigFilterType.ALL: True,
        ConfigFilterType.DYNAMIC: not value.read_only,
        ConfigFilterType.MODIFIED: source.is_modified(),
        ConfigFilterType.DEFAULT: not source.is_modified(),
        ConfigFilterType.STATIC: source is ConfigSourceType.STATIC_BROKER_CONFIG,
    }[wanted]


def _parse_changes(resource: ConfigResource, only_set: bool) -> Changes:
    if not isinstance(resource.configs, Mapping):
        raise TypeError(f"configs expects a dict of {{name: value}}, got {type(resource.configs).__name__}")
    changes: Changes = {"changes": {}, "append": {}, "subtract": {}}
    for name, change in resource.configs.items():
        given, value = change if isinstance(change, tuple) else (AlterConfigOp.SET, change)
        op = parse_enum(AlterConfigOp, given)
        if op is AlterConfigOp.SET and value is None:
            op = AlterConfigOp.DELETE
        if only_set and op is not AlterConfigOp.SET:
            raise ValueError(f"incremental=False does not support operation {op.name} (SET only)")
        kind = {AlterConfigOp.APPEND: "append", AlterConfigOp.SUBTRACT: "subtract"}.get(op, "changes")
        changes[kind][name] = None if op is AlterConfigOp.DELETE else value
    return changes
