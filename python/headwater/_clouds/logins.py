"""The tokens of `headwater.login` and of buckets, from the libraries of Amazon, Microsoft and Google.

Rust decides when a token is renewed, and which failures are retried. It calls a source on a background thread, and
never twice at the same time. Settings only choose among the classes here: none of them names a module or a program.
"""

from __future__ import annotations

import base64
import json
import logging
import math
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from datetime import UTC
from typing import Any, ClassVar

from headwater._process.extras import require
from headwater._process.user_warnings import warn
from headwater.errors import AuthenticationError, ConfigError, MissingLibraryError

_SECRET_NAME = re.compile(r"secret|session_?token|pass|identity_header|authorization_token$", re.I)
# A JWT, or a token of Google.
_TOKEN = re.compile(r"\beyJ[\w-]+\.[\w.-]+|\bya29\.[\w.-]+|\b1//[\w-]+")
# Hiding a shorter value would garble the words of a message.
_HIDDEN_LENGTH_MIN = 6
_NO_OUTPUT = logging.NullHandler()


class _Source(ABC):
    """A function that returns a token and its expiry, in seconds since 1970."""

    #: The modules that it needs, each with its package.
    LIBRARIES: ClassVar[Mapping[str, str]]
    OPTIONS: ClassVar[tuple[str, ...]] = ()
    #: What to do if it fails.
    HINT: ClassVar[str]

    def __init__(self, host: str, is_for_registry: bool, options: Mapping[str, str]) -> None:
        self.host = host
        self.is_for_registry = is_for_registry
        self.options = options
        self.credentials: Any = None

    @abstractmethod
    def token(self) -> tuple[str, float]: ...

    def __call__(self) -> tuple[str, float]:
        try:
            return self.token()
        except AuthenticationError:
            raise
        except Exception as error:
            raise AuthenticationError(self._describe(error), hint=self.HINT) from None

    def _describe(self, error: Exception) -> str:
        # Further arguments can be the whole response of a server.
        has_text = error.args and isinstance(error.args[0], str)
        text = _TOKEN.sub("***", error.args[0] if has_text else str(error))
        for name, value in (*self.options.items(), *os.environ.items()):
            if _SECRET_NAME.search(name) and len(value) >= _HIDDEN_LENGTH_MIN:
                text = text.replace(value, "***")
        return f"{type(error).__name__}: {' '.join(text.split())}"


class _AwsKeys(_Source):
    """S3. The token is a JSON array of the three keys."""

    LIBRARIES: ClassVar = {"botocore.session": "botocore"}
    HINT = "check the credentials with `aws sts get-caller-identity`; `AWS_PROFILE` selects a profile"

    def token(self) -> tuple[str, float]:
        keys = self._keys(self._session())
        return json.dumps([keys.access_key, keys.secret_key, keys.token]), self._keys_expiry()

    def _session(self) -> Any:
        import botocore.session

        return botocore.session.Session(profile=self.options.get("awsProfileName"))

    def _keys(self, session: Any) -> Any:
        # Credentials that renew themselves are kept, because a new session of a role has another name, and a broker
        # then closes the connection. Fixed keys are read again, because another program may have replaced them.
        # So are expired ones: after an outage, botocore waits for minutes before it renews them.
        if not time.time() < self._keys_expiry() < math.inf:
            self.credentials = self._find_credentials(session)
        return self.credentials.get_frozen_credentials()

    def _keys_expiry(self) -> float:
        # botocore has no public attribute for this.
        expiry = getattr(self.credentials, "_expiry_time", None)
        return float(expiry.timestamp()) if expiry else math.inf

    def _find_credentials(self, session: Any) -> Any:
        from botocore.exceptions import NoCredentialsError

        credentials = session.get_credentials()
        if credentials is None:
            raise NoCredentialsError
        return credentials


class _Aws(_AwsKeys):
    """Amazon MSK. The token is a signed URL."""

    LIBRARIES: ClassVar = {"aws_msk_iam_sasl_signer": "aws-msk-iam-sasl-signer-python"}
    OPTIONS = (
        *("awsRegion", "awsProfileName", "awsRoleArn", "awsRoleSessionName", "awsRoleExternalId", "awsStsRegion"),
        *("awsRoleAccessKeyId", "awsRoleSecretAccessKey", "awsRoleSessionToken"),
        # These only tune Amazon's library for Java.
        *("awsAddDefaultProviders", "awsDebugCreds", "awsMaxBackOffTimeMs", "awsMaxRetries"),
    )
    _REGION_IN_HOST = re.compile(r"\.kafka[\w-]*\.([a-z]+(?:-[a-z]+)+-\d+)\.")

    def __init__(self, host: str, is_for_registry: bool, options: Mapping[str, str]) -> None:
        if is_for_registry:
            raise ConfigError(
                "the tokens of the login `aws` are only for brokers", hint="give the registry its own login"
            )
        super().__init__(host, is_for_registry, options)

    def token(self) -> tuple[str, float]:
        import botocore.credentials
        from aws_msk_iam_sasl_signer import MSKAuthTokenProvider

        session = self._session()
        region = self._region(session)
        keys = self._keys(session)
        provider = botocore.credentials.CredentialProvider()
        provider.load = lambda: keys
        token, expiry_ms = MSKAuthTokenProvider.generate_auth_token_from_credentials_provider(region, provider)
        # The token is a signature, so it is only valid as long as its keys are.
        return token, min(expiry_ms / 1000, self._keys_expiry())

    def _region(self, session: Any) -> str:
        in_host = self._REGION_IN_HOST.search(self.host.lower())
        region = (
            self.options.get("awsRegion")
            or (in_host and in_host[1])
            or os.environ.get("AWS_REGION")
            or session.get_config_variable("region")
            or self.options.get("awsStsRegion")
        )
        if not region:
            raise AuthenticationError(
                f"the address `{self.host}` does not name the region of the cluster",
                hint="set the variable `AWS_REGION`, or `sasl.oauthbearer.config=awsRegion=REGION`",
            )
        return str(region)

    def _find_credentials(self, session: Any) -> Any:
        from botocore.credentials import DeferredRefreshableCredentials

        if "awsRoleArn" not in self.options:
            return super()._find_credentials(session)
        region = self._region(session)
        return DeferredRefreshableCredentials(lambda: self._assume_role(region), "assume-role")

    def _assume_role(self, region: str) -> dict[str, str]:
        option = self.options.get
        sts = self._session().create_client(
            "sts",
            region_name=option("awsStsRegion", region),
            aws_access_key_id=option("awsRoleAccessKeyId"),
            aws_secret_access_key=option("awsRoleSecretAccessKey"),
            aws_session_token=option("awsRoleSessionToken"),
        )
        request = {"RoleArn": option("awsRoleArn"), "RoleSessionName": option("awsRoleSessionName", "headwater")}
        if "awsRoleExternalId" in self.options:
            request["ExternalId"] = option("awsRoleExternalId")
        keys = sts.assume_role(**request)["Credentials"]
        return {
            "access_key": keys["AccessKeyId"],
            "secret_key": keys["SecretAccessKey"],
            "token": keys["SessionToken"],
            "expiry_time": keys["Expiration"].isoformat(),
        }


class _Azure(_Source):
    """Event Hubs, or another service that accepts the tokens of Entra ID."""

    LIBRARIES: ClassVar = {"azure.identity": "azure-identity"}
    OPTIONS = ("scope", "clientId", "clientSecret", "tenantId", "certificate", "certificatePass")
    HINT = (
        "run `az login`, or set `AZURE_TENANT_ID`, `AZURE_CLIENT_ID` and `AZURE_CLIENT_SECRET`; if the address is not "
        "that of the namespace, set `sasl.oauthbearer.scope=https://NAMESPACE.servicebus.windows.net/.default`"
    )

    def token(self) -> tuple[str, float]:
        # Reuse the credentials, which stay with the first identity of their chain that has worked.
        self.credentials = self.credentials or self._find_credentials()
        found = self.credentials.get_token(self.options.get("scope", f"https://{self.host}/.default"))
        return found.token, found.expires_on

    def _find_credentials(self) -> Any:
        from azure import identity

        # The errors of Headwater have the same text without its secrets, so Python must not print the library's log.
        logging.getLogger("azure.identity").addHandler(_NO_OUTPUT)
        option = self.options.get
        client = option("clientId", os.environ.get("AZURE_CLIENT_ID"))
        tenant = option("tenantId", os.environ.get("AZURE_TENANT_ID"))
        if "clientSecret" in self.options:
            return identity.ClientSecretCredential(tenant or "", client or "", self.options["clientSecret"])
        if "certificate" in self.options:
            path = self.options["certificate"]
            password = option("certificatePass")
            return identity.CertificateCredential(tenant or "", client or "", path, password=password)
        return identity.DefaultAzureCredential(
            managed_identity_client_id=client,
            workload_identity_tenant_id=tenant,
            # The secret in the environment belongs to the application that the environment names.
            exclude_environment_credential=True if client != os.environ.get("AZURE_CLIENT_ID") else None,
        )


class _AzureCli(_Source):
    """Blob Storage with the login of the Azure CLI. `object_store` has the other logins."""

    LIBRARIES: ClassVar = _Azure.LIBRARIES
    HINT = (
        "run `az login`, or set `AZURE_STORAGE_ACCOUNT_KEY`, `AZURE_STORAGE_SAS_TOKEN`, or `AZURE_TENANT_ID`, "
        "`AZURE_CLIENT_ID` and `AZURE_CLIENT_SECRET`"
    )

    def token(self) -> tuple[str, float]:
        from azure import identity

        logging.getLogger("azure.identity").addHandler(_NO_OUTPUT)
        found = identity.AzureCliCredential().get_token("https://storage.azure.com/.default")
        return found.token, found.expires_on


class _GoogleAccessToken(_Source):
    """Cloud Storage. The token is an access token of the default credentials."""

    LIBRARIES: ClassVar = {"google.auth": "google-auth", "requests": "requests"}
    HINT = "run `gcloud auth application-default login`, or set `GOOGLE_APPLICATION_CREDENTIALS`"

    def token(self) -> tuple[str, float]:
        import google.auth
        from google.auth.transport.requests import Request

        # Found again each time, because the user may have logged in again or replaced the key.
        self.credentials, _ = google.auth.default(scopes=["https://www.googleapis.com/auth/cloud-platform"])
        self.credentials.refresh(Request())
        # The library's times are in UTC, without a zone.
        return self.credentials.token, self.credentials.expiry.replace(tzinfo=UTC).timestamp()


class _Google(_GoogleAccessToken):
    """Managed Service for Apache Kafka. Its registry takes an access token, and its brokers a JWT that contains one."""

    OPTIONS = ("principal",)
    _PRINCIPAL_VARIABLE = "GOOGLE_MANAGED_KAFKA_AUTH_PRINCIPAL"

    def token(self) -> tuple[str, float]:
        access_token, expiry = super().token()
        if self.is_for_registry:
            return access_token, expiry
        header = {"typ": "JWT", "alg": "GOOG_OAUTH2_TOKEN"}
        claims = {
            "iss": "Google",
            "sub": self._principal(),
            "scope": "kafka",
            "iat": int(time.time()),
            "exp": int(expiry),
        }
        parts = (json.dumps(header), json.dumps(claims), access_token)
        return ".".join(base64.urlsafe_b64encode(part.encode()).decode().rstrip("=") for part in parts), expiry

    def _principal(self) -> str:
        """Returns the email address of the account, which a broker compares with the owner of the access token."""
        from google.auth import jwt

        chosen = self.options.get("principal") or os.environ.get(self._PRINCIPAL_VARIABLE)
        if chosen:
            return chosen
        id_token = getattr(self.credentials, "id_token", None)
        for address in (
            getattr(self.credentials, "service_account_email", None),
            id_token and jwt.decode(id_token, verify=False).get("email"),
            getattr(self.credentials, "account", None),
        ):
            if address and "@" in address:
                return str(address)
        raise AuthenticationError(
            "Google's credentials do not name their account",
            hint=f"set the variable `{self._PRINCIPAL_VARIABLE}` to its email address or its principal",
        )


_SOURCES: dict[str, type[_Source]] = {"aws": _Aws, "azure": _Azure, "google": _Google}
_BUCKET_SOURCES: dict[str, type[_Source]] = {"aws": _AwsKeys, "azure": _AzureCli, "google": _GoogleAccessToken}
_AWS_FILES = {"AWS_CONFIG_FILE": "~/.aws/config", "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials"}


def require_libraries(cloud: str) -> None:
    """Imports the libraries of a login.

    Raises:
        MissingLibraryError: one is missing.
    """
    _require(_SOURCES[cloud], cloud)


def _require(kind: type[_Source], cloud: str) -> None:
    for module, package in kind.LIBRARIES.items():
        try:
            require(module, cloud)
        except MissingLibraryError as error:
            if error.__cause__ is None:
                raise
            # `azure` and `google` are only the namespaces of the modules, so name the package.
            message = f"the login `{cloud}` needs the package `{package}`, which is part of the extra `{cloud}`"
            raise error.reworded(message) from error.__cause__


def source(cloud: str, host: str, is_for_registry: bool, options: Mapping[str, str]) -> _Source:
    """Returns the source of tokens for a server. It has not looked for credentials yet.

    Raises:
        ConfigError: an option is unknown. Ignoring it could select another identity.
        MissingLibraryError: a library is missing.
    """
    kind = _SOURCES[cloud]
    if unknown := options.keys() - kind.OPTIONS:
        raise ConfigError(
            f"the login `{cloud}` has no option `{min(unknown)}`", hint=f"it has {', '.join(kind.OPTIONS)}"
        )
    require_libraries(cloud)
    return kind(host, is_for_registry, {name: value for name, value in options.items() if value})


def bucket_source(cloud: str, aws_profile: str | None) -> Callable[[], tuple[str, float]]:
    """Returns the source of tokens for a bucket. It only needs its libraries when it is called."""
    kind = _BUCKET_SOURCES[cloud]
    tokens = kind(host="", is_for_registry=False, options={"awsProfileName": aws_profile} if aws_profile else {})

    def token() -> tuple[str, float]:
        _require(kind, cloud)
        return tokens()

    return token


def aws_profile(name: str, is_needed: bool) -> dict[str, str]:
    """Returns the settings of a profile for S3. They are empty if the default profile does not exist.

    Raises:
        ConfigError: the profile does not exist, or its file is invalid.
        MissingLibraryError: botocore is missing, and the profile `is_needed`. Otherwise that is a warning.
    """
    files = (os.environ.get(variable) or usual for variable, usual in _AWS_FILES.items())
    # Unlike `Path`, these functions do not fail for a user without a home, as in many containers.
    paths = map(os.path.expanduser, files)
    if name == "default" and not any(map(os.path.isfile, paths)):
        return {}
    try:
        _require(_AwsKeys, "aws")
    except MissingLibraryError as error:
        if is_needed:
            raise error.reworded(f"cannot read the AWS profile `{name}`: {error.message}") from None
        warn(
            "ignoring the default AWS profile, including any `endpoint_url`, `region` and `ca_bundle` in it, because "
            "`botocore` is missing; install the extra `aws` to read it"
        )
        return {}
    import botocore.session
    from botocore.exceptions import ConfigParseError

    try:
        config = botocore.session.Session(profile=name).full_config
    except ConfigParseError as error:
        raise ConfigError(str(error), hint="check the files in `~/.aws`") from None
    if name != "default" and name not in config["profiles"]:
        raise ConfigError(f"there is no AWS profile `{name}`", hint="check AWS_PROFILE and the files in `~/.aws`")
    profile = config["profiles"].get(name, {})
    # A section `services` can give S3 an endpoint of its own.
    of_s3 = config.get("services", {}).get(profile.get("services"), {}).get("s3") or {}
    return {setting: value for setting, value in (profile | of_s3).items() if isinstance(value, str) and value}
