"""Settings of topics, brokers and groups.

Not supported: settings of loggers and of client metrics, and changes that reset all settings they do not name.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from enum import IntEnum
from functools import partial
from typing import Any, TypeAlias, TypeVar

from headwater._types import ConfigValue
from headwater.kafka.admin.calls import call_each, convert
from headwater.kafka.client import Client, not_in_headwater
from headwater.kafka.structs import parse_enum

T = TypeVar("T")
ByResource: TypeAlias = dict[str, dict[str, T]]
"""Results by resource type and resource name."""
Changes: TypeAlias = dict[str, dict[str, Any]]
"""Keyword arguments of `alter_config`: `changes` (None resets a setting), `append` and `subtract`, each by setting."""

AlterConfigOp = IntEnum("AlterConfigOp", {"SET": 0, "DELETE": 1, "APPEND": 2, "SUBTRACT": 3})
ConfigFilterType = IntEnum("ConfigFilterType", {"ALL": 0, "DYNAMIC": 1, "MODIFIED": 2, "DEFAULT": 3, "STATIC": 4})
ConfigType = IntEnum("ConfigType", "UNKNOWN BOOLEAN STRING INT SHORT LONG DOUBLE LIST CLASS PASSWORD", start=0)


class ConfigResourceType(IntEnum):
    """The kind of resource that settings belong to."""

    UNKNOWN = 0
    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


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
    ) -> ByResource[dict[str, dict[str, Any]]]:
        """Returns settings by resource type, resource name and setting name; by default those that were changed.

        Each has `value`, `config_source`, `read_only`, `is_sensitive`, `config_type`, `synonyms` (with
        `include_synonyms`) and `documentation`, which is None. Raises an error where kafka-python returns no settings.
        """
        wanted = parse_enum(ConfigFilterType, config_filter)

        def describe(resource: ConfigResource) -> dict[str, dict[str, Any]]:
            return {
                name: convert(value._replace(documentation=None, synonyms=value.synonyms if include_synonyms else []))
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
    ) -> ByResource[str]:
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
    ) -> ByResource[str]:
        """Resets the named settings to their defaults; without names, all that were changed."""
        changes: dict[ConfigResource, Changes] = {}
        for resource in config_resources:
            values = {} if resource.configs else self._config_values(resource)
            modified = [name for name, value in values.items() if _is_wanted(value, ConfigFilterType.MODIFIED)]
            changes[resource] = {"changes": dict.fromkeys(resource.configs or modified)}
        return self._alter(changes, validate_only, raise_on_unknown)

    def _alter(self, changes: Mapping[ConfigResource, Changes], validate_only: bool, check: bool) -> ByResource[str]:
        for resource, change in changes.items() if check else ():
            known = {name for name, value in self._config_values(resource).items() if not value.read_only}
            if unknown := {name for settings in change.values() for name in settings} - known:
                raise ValueError(f"Unrecognized configs: {unknown}")
        altered = call_each(lambda one: self._calls(one)[1](**changes[one], validate_only=validate_only), changes)
        return _by_resource((one.item, str(one.error or "OK")) for one in altered)

    def _config_values(self, resource: ConfigResource) -> dict[str, ConfigValue]:
        return self._calls(resource)[0]()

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
                    raise ValueError(f"the name of a broker resource must be a node id, got {name!r}") from None
                return partial(admin.describe_broker_config, node), partial(admin.alter_broker_config, node=node)
            case other:
                not_in_headwater(f"settings of a {other.name.lower()}")


def _by_resource(answers: Iterable[tuple[ConfigResource, T]]) -> ByResource[T]:
    found: ByResource[T] = {}
    for resource, answer in answers:
        found.setdefault(resource.resource_type.name.lower(), {})[str(resource.name)] = answer
    return found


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
