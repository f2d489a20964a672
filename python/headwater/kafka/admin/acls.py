"""Handlers of the admin calls for access control lists."""

from collections.abc import Sequence
from enum import IntEnum
from typing import Any

from headwater._clients.types import Acl, AclFilter
from headwater.kafka import errors
from headwater.kafka.admin.results import call_each
from headwater.kafka.client import Client

ResourceType = IntEnum(
    "ResourceType", "UNKNOWN ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN USER", start=0
)
ACLOperation = IntEnum(
    "ACLOperation",
    "UNKNOWN ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS "
    "IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS",
    start=0,
)
ACLPermissionType = IntEnum("ACLPermissionType", "UNKNOWN ANY DENY ALLOW", start=0)
ACLResourcePatternType = IntEnum("ACLResourcePatternType", "UNKNOWN ANY MATCH LITERAL PREFIXED", start=0)


def _expect(name: str, value: object, kind: type, *excluded: str) -> None:
    if not isinstance(value, kind):
        raise errors.IllegalArgumentError(f"{name} expects {kind.__name__}, got {value!r}")
    if isinstance(value, IntEnum) and value.name in excluded:
        raise errors.IllegalArgumentError(f"{name} can only be {value.name} in a filter")


class ResourcePatternFilter:
    """Selects resources; the name None matches all."""

    def __init__(self, resource_type: ResourceType, resource_name: str | None, pattern_type: ACLResourcePatternType):
        self.resource_type = resource_type
        self.resource_name = resource_name
        self.pattern_type = pattern_type
        self.validate()

    def validate(self) -> None:
        """Raises `IllegalArgumentError` for an invalid field."""
        _expect("resource_type", self.resource_type, ResourceType)
        _expect("pattern_type", self.pattern_type, ACLResourcePatternType)

    def _key(self) -> tuple[object, ...]:
        return self.resource_type, self.resource_name, self.pattern_type

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ResourcePatternFilter) and self._key() == other._key()

    def __hash__(self) -> int:
        return hash(self._key())

    def __repr__(self) -> str:
        fields = f"type={self.resource_type.name}, name={self.resource_name}, pattern={self.pattern_type.name}"
        return f"<ResourcePattern {fields}>"


class ResourcePattern(ResourcePatternFilter):
    """The resources that an ACL applies to."""

    def __init__(
        self,
        resource_type: ResourceType,
        resource_name: str,
        pattern_type: ACLResourcePatternType = ACLResourcePatternType.LITERAL,
    ):
        super().__init__(resource_type, resource_name, pattern_type)

    def validate(self) -> None:
        """Raises `IllegalArgumentError` for an invalid field."""
        _expect("resource_type", self.resource_type, ResourceType, "ANY")
        _expect("pattern_type", self.pattern_type, ACLResourcePatternType, "ANY", "MATCH")


class ACLFilter:
    """Selects ACLs; None and `ANY` match all values."""

    def __init__(
        self,
        principal: str | None,
        host: str | None,
        operation: ACLOperation,
        permission_type: ACLPermissionType,
        resource_pattern: ResourcePatternFilter,
    ):
        self.principal = principal
        self.host = host
        self.operation = operation
        self.permission_type = permission_type
        self.resource_pattern = resource_pattern
        self.validate()

    def validate(self) -> None:
        """Raises `IllegalArgumentError` for an invalid field."""
        _expect("operation", self.operation, ACLOperation)
        _expect("permission_type", self.permission_type, ACLPermissionType)
        _expect("resource_pattern", self.resource_pattern, ResourcePatternFilter)

    def _key(self) -> tuple[object, ...]:
        return self.principal, self.host, self.operation, self.permission_type, self.resource_pattern

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ACLFilter) and self._key() == other._key()

    def __hash__(self) -> int:
        return hash(self._key())

    def __repr__(self) -> str:
        rule = f"operation={self.operation.name}, type={self.permission_type.name}, host={self.host}"
        return f"<ACL principal={self.principal}, resource={self.resource_pattern}, {rule}>"


class ACL(ACLFilter):
    """A rule that allows or denies one operation of a principal."""

    def validate(self) -> None:
        """Raises `IllegalArgumentError` for an invalid field."""
        _expect("operation", self.operation, ACLOperation, "ANY")
        _expect("permission_type", self.permission_type, ACLPermissionType, "ANY")
        _expect("resource_pattern", self.resource_pattern, ResourcePattern)


def _fields(acl: ACLFilter) -> list[Any]:
    """Returns the fields of Headwater's `Acl` and `AclFilter`."""
    resource = acl.resource_pattern
    members = acl.operation, resource.resource_type, resource.pattern_type, acl.permission_type
    operation, kind, pattern, permission = (None if one.name == "ANY" else one.name for one in members)
    return [acl.principal, operation, kind, resource.resource_name, pattern, acl.host, permission]


def _from_headwater(acl: Acl) -> ACL:
    kind, pattern = ResourceType[acl.resource_type.upper()], ACLResourcePatternType[acl.pattern_type.upper()]
    operation = ACLOperation.__members__.get(acl.operation.upper(), ACLOperation.UNKNOWN)
    permission = ACLPermissionType[acl.permission.upper()]
    return ACL(acl.principal, acl.host, operation, permission, ResourcePattern(kind, acl.resource_name, pattern))


def describe_acls(self: Client, acl_filter: ACLFilter) -> tuple[list[ACL], type[errors.KafkaError]]:
    """Returns the matching ACLs and `NoError`."""
    return [_from_headwater(one) for one in self._admin.describe_acls(AclFilter(*_fields(acl_filter)))], errors.NoError


def create_acls(self: Client, acls: Sequence[ACL]) -> dict[str, list[Any]]:
    """Returns the ACLs that `succeeded`, and the error classes of those that `failed`."""
    for acl in acls:
        _expect("each of acls", acl, ACL)
    outcomes = call_each(lambda acl: self._admin.create_acls(Acl(*_fields(acl))), acls)
    return {
        "succeeded": [one.item for one in outcomes if one.error is None],
        "failed": [errors.for_code(one.code) for one in outcomes if one.error is not None],
    }


def delete_acls(
    self: Client, acl_filters: Sequence[ACLFilter]
) -> list[tuple[ACLFilter, list[ACL], type[errors.KafkaError]]]:
    """Returns each filter with the ACLs that it has deleted and its error class."""
    for acl_filter in acl_filters:
        _expect("each of acl_filters", acl_filter, ACLFilter)
    outcomes = call_each(lambda one: self._admin.delete_acls(AclFilter(*_fields(one))), acl_filters)
    return [(one.item, list(map(_from_headwater, one.value or ())), errors.for_code(one.code)) for one in outcomes]
