"""Looks up schemas in AWS Glue's registry. Rust calls this for the URL `glue://REGION`, and caches the answers."""

from __future__ import annotations

from typing import Any

from headwater._process.extras import require
from headwater.errors import AuthenticationError, AuthorizationError, ConfigError, ConnectionFailedError, HeadwaterError

_BUSY = ("Throttl", "TooManyRequests", "RequestLimitExceeded", "OperationTimeout")

# The regions that have answered. From then on, a source of credentials that fails is retried like an outage.
_has_answered: set[str] = set()


def schema_version(region: str, version_id: str) -> tuple[str, str] | None:
    """Returns the format and the text of a version, or None if it does not exist. An empty region is that of boto3."""
    boto3 = require("boto3", "aws")
    errors = require("botocore.exceptions", "aws")
    config = require("botocore.config", "aws").Config(connect_timeout=5, read_timeout=15, retries={"max_attempts": 2})
    try:
        # A session must not be shared between threads or survive a fork, and look-ups are rare.
        glue = boto3.Session().client("glue", region_name=region or None, config=config)
        found = glue.get_schema_version(SchemaVersionId=version_id)
    except errors.NoRegionError:
        raise ConfigError("AWS Glue needs a region", hint="name it in the URL, as in `glue://eu-west-1`") from None
    except (errors.ClientError, errors.BotoCoreError) as error:
        if isinstance(error, errors.ClientError) and error.response["Error"]["Code"] == "EntityNotFoundException":
            return None
        hint = "check the region, the login of boto3, and its permission `glue:GetSchemaVersion`"
        kind = _class_of(error, errors, region)
        raise kind(f"AWS Glue: {error}", hint=hint) from None
    _has_answered.add(region)
    return found["DataFormat"], found["SchemaDefinition"]


def _class_of(error: Any, errors: Any, region: str) -> type[HeadwaterError]:
    """Returns `ConnectionFailedError` if waiting may help. `errors` is the module of botocore."""
    login_error = ConnectionFailedError if region in _has_answered else AuthenticationError
    if not isinstance(error, errors.ClientError):
        is_down = isinstance(error, errors.ConnectionError | errors.HTTPClientError)
        return ConnectionFailedError if is_down and not isinstance(error, errors.SSLError) else login_error
    code = error.response["Error"]["Code"]
    status = error.response["ResponseMetadata"]["HTTPStatusCode"]
    if status >= 500 or status in (408, 429) or code.startswith(_BUSY):
        return ConnectionFailedError
    if code.startswith("ExpiredToken"):
        return login_error
    return AuthorizationError if code.startswith("AccessDenied") else AuthenticationError
