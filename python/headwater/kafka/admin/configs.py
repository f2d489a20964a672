"""Handlers of the admin calls for settings of topics, brokers and groups.

Not supported: settings of loggers and of client metrics, and changes that reset all settings they do not name.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from enum import IntEnum
from functools import partial
from typing import Any, TypeAlias

from headwater._clients.types import ConfigValue
from headwater._headwater import Admin
from headwater.kafka.admin.results import as_dict, call_each
from headwater.kafka.client import Client, Ignored, not_in_headwater
from headwater.kafka.structs import expect_type, parse_enum

Resources: TypeAlias = Sequence["ConfigResource"]
Results: TypeAlias = dict[str, dict[str, Any]]
Changes: TypeAlias = dict[str, dict[str, Any]]
"""Arguments of `alter_topic_config`: `changes` (None resets a setting), `append` and `subtract`, each by setting."""

AlterConfigOp = IntEnum("AlterConfigOp", {"SET": 0, "DELETE": 1, "APPEND": 2, "SUBTRACT": 3})
ConfigFilterType = IntEnum("ConfigFilterType", {"ALL": 0, "DYNAMIC": 1, "MODIFIED": 2, "DEFAULT": 3, "STATIC": 4})
ConfigType = IntEnum("ConfigType", "UNKNOWN BOOLEAN STRING INT SHORT LONG DOUBLE LIST CLASS PASSWORD", start=0)
ConfigResourceType = IntEnum(
    "ConfigResourceType", {"UNKNOWN": 0, "TOPIC": 2, "BROKER": 4, "BROKER_LOGGER": 8, "CLIENT_METRICS": 16, "GROUP": 32}
)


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


def describe_configs(
    self: Client, config_resources: Resources, include_synonyms: bool = False, config_filter: int | str = "modified"
) -> Results:
    """Returns settings by resource type, resource name and setting name; by default those that were changed.

    Each has `value`, `config_source`, `read_only`, `is_sensitive`, `config_type`, `synonyms` (with `include_synonyms`)
    and `documentation`, which is None. Raises an error where kafka-python returns no settings.
    """
    selection = parse_enum(ConfigFilterType, config_filter)

    def describe(resource: ConfigResource) -> dict[str, dict[str, Any]]:
        return {
            name: as_dict(replace(value, documentation=None, synonyms=value.synonyms if include_synonyms else []))
            for name, value in _settings(self._admin, resource, selection).items()
            if resource.configs is None or name in resource.configs
        }

    return _by_resource((resource, describe(resource)) for resource in config_resources)


def alter_configs(
    self: Client,
    config_resources: Resources,
    validate_only: bool = False,
    raise_on_unknown: bool = True,
    incremental: bool | None = None,
) -> Results:
    """Changes single settings: `{name: value}` or `{name: (AlterConfigOp, value)}`.

    Other settings keep their values, also with `incremental=False`, which only allows `AlterConfigOp.SET`. Returns `OK`
    or the error, by resource type and resource name. Raises `ValueError` for an operation that is not allowed, and with
    `raise_on_unknown` for a setting that does not exist or cannot be changed.
    """
    changes = {resource: _parse_changes(resource, incremental is False) for resource in config_resources}
    return _alter(self._admin, changes, validate_only, raise_on_unknown)


def reset_configs(
    self: Client,
    config_resources: Resources,
    validate_only: bool = False,
    raise_on_unknown: bool = True,
    incremental: Ignored = None,
) -> Results:
    """Resets the named settings to their defaults; without names, all that were changed."""
    changes: dict[ConfigResource, Changes] = {}
    for resource in config_resources:
        names = resource.configs or _settings(self._admin, resource, ConfigFilterType.MODIFIED)
        changes[resource] = {"changes": dict.fromkeys(names)}
    return _alter(self._admin, changes, validate_only, raise_on_unknown)


def _alter(admin: Admin, changes: Mapping[ConfigResource, Changes], validate_only: bool, check_names: bool) -> Results:
    for resource, change in changes.items() if check_names else ():
        known = _settings(admin, resource, ConfigFilterType.DYNAMIC)
        if unknown := {name for settings in change.values() for name in settings if name not in known}:
            raise ValueError(f"Unrecognized configs: {unknown}")
    altered = call_each(lambda one: _calls(admin, one)[1](**changes[one], validate_only=validate_only), changes)
    return _by_resource((one.item, str(one.error or "OK")) for one in altered)


def _by_resource(results: Iterable[tuple[ConfigResource, Any]]) -> Results:
    """Groups results by the type and the name of their resource."""
    found: Results = {}
    for resource, result in results:
        found.setdefault(resource.resource_type.name.lower(), {})[str(resource.name)] = result
    return found


def _settings(admin: Admin, resource: ConfigResource, selection: ConfigFilterType) -> dict[str, ConfigValue]:
    matches: Callable[[ConfigValue], bool] = {
        ConfigFilterType.ALL: lambda value: True,
        ConfigFilterType.DYNAMIC: lambda value: not value.read_only,
        ConfigFilterType.MODIFIED: lambda value: ConfigSourceType[value.source].is_modified(),
        ConfigFilterType.DEFAULT: lambda value: not ConfigSourceType[value.source].is_modified(),
        ConfigFilterType.STATIC: lambda value: value.source == "STATIC_BROKER_CONFIG",
    }[selection]
    return {name: value for name, value in _calls(admin, resource)[0]().items() if matches(value)}


def _calls(admin: Admin, resource: ConfigResource) -> tuple[Callable[[], dict[str, ConfigValue]], Callable[..., None]]:
    """Returns Headwater's calls that describe and alter the settings of a resource."""
    name = str(resource.name)
    match resource.resource_type:
        case ConfigResourceType.TOPIC:
            return partial(admin.describe_topic_config, name), partial(admin.alter_topic_config, name)
        case ConfigResourceType.GROUP:
            return partial(admin.describe_group_config, name), partial(admin.alter_group_config, name)
        case ConfigResourceType.BROKER if name.isdecimal():
            return partial(admin.describe_broker_config, int(name)), partial(admin.alter_broker_config, node=int(name))
        case ConfigResourceType.BROKER:
            raise ValueError(f"the name of a broker resource must be a node id, got {name!r}")
        case other:
            not_in_headwater(f"settings of a {other.name.lower()}")


def _parse_changes(resource: ConfigResource, only_set: bool) -> Changes:
    expect_type(Mapping, "a dict of names and values as configs", resource.configs)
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
