"""Stands in for the logins of Amazon, Microsoft and Google, so that their real libraries run without a cloud.

```text
 library ─► `Clouds.answer`: keys and access tokens, as each vendor's services return them
 client  ─► gate: TLS; checks the token as the vendor describes it, and swaps it for a signed one ─► broker
```
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
import os
import re
import secrets
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlsplit

from support.catalogs import installed
from support.certificates import make_certificates
from support.server import free_port
from support.tokens import SECRET, Answer, Issuer, Request, Web, decoded, server_context, token_broker

LIBRARIES = ["aws-msk-iam-sasl-signer-python==1.0.2", "azure-identity==1.27.1", "google-auth==2.63.7", "requests"]
REGION = "eu-north-1"
ACCOUNT = "app@project.iam.gserviceaccount.com"
_SASL_AUTHENTICATE = (36).to_bytes(2, "big")
_PREFIXES = ("AWS_", "AZURE_", "GOOGLE_", "GCE_")


class Clouds:
    """The services of all three clouds, and a broker at `address` that accepts their tokens."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.issuer = Issuer()
        make_certificates(folder)
        self.lifetime = 600
        self.is_down = False
        #: The secret and the expiry of each key of AWS.
        self.keys = {"FIXED": (SECRET, float("inf"))}
        #: The tokens that the gate has accepted.
        self.accepted: list[str] = []
        self.web = stack.enter_context(Web(self.answer))
        self.secure_web = stack.enter_context(Web(self.answer, folder / "server.pem"))
        self.address = f"127.0.0.1:{free_port()}"
        self.broker = stack.enter_context(token_broker(folder, self.issuer, self.address))
        stack.enter_context(_gate(self.address, self.broker.address, folder / "server.pem", self._swap))

    def environment(self, login: str) -> dict[str, str]:
        """Returns the variables of a process that has the libraries, and finds only this login."""
        install = [
            sys.executable,
            "-m",
            "pip",
            "install",
            "--quiet",
            "--upgrade",
            "--no-compile",
            *LIBRARIES,
            "--target",
        ]
        libraries = installed("logins", str(LIBRARIES), lambda folder: [*install, folder])
        key = {"type": "service_account", "client_email": ACCOUNT, "project_id": "project"}
        key |= {"private_key": (self.folder / "client.key").read_text(), "token_uri": f"{self.web.url}/google"}
        (self.folder / "key.json").write_text(json.dumps(key))
        logins = {
            "none": {},
            "aws container": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": f"{self.web.url}/container", "AWS_REGION": REGION},
            "aws keys": {"AWS_ACCESS_KEY_ID": "FIXED", "AWS_SECRET_ACCESS_KEY": SECRET, "AWS_DEFAULT_REGION": REGION},
            "azure identity": {
                "AZURE_TOKEN_CREDENTIALS": "prod",
                "IDENTITY_ENDPOINT": f"{self.web.url}/identity",
                "IDENTITY_HEADER": SECRET,
            },
            # For the tenant `adfs`, the library does not ask Microsoft whether it knows the host.
            "azure secret": {"AZURE_TENANT_ID": "adfs", "AZURE_CLIENT_ID": "app", "AZURE_CLIENT_SECRET": SECRET},
            "google key": {"GOOGLE_APPLICATION_CREDENTIALS": str(self.folder / "key.json")},
            "google machine": {
                "NO_GCE_CHECK": "false",
                "GCE_METADATA_HOST": self.web.address,
                "GCE_METADATA_IP": self.web.address,
            },
        }
        return {
            **{name: value for name, value in os.environ.items() if not name.startswith(_PREFIXES)},
            "PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(libraries)])),
            "HOME": str(self.folder),
            **dict.fromkeys(["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"], str(self.folder / "ca.crt")),
            # No request may leave the machine.
            **dict.fromkeys(["http_proxy", "https_proxy"], self.web.url),
            "no_proxy": "127.0.0.1",
            "AWS_EC2_METADATA_DISABLED": "true",
            "AWS_ENDPOINT_URL_STS": f"{self.web.url}/sts",
            "AZURE_AUTHORITY_HOST": self.secure_web.url,
            "AZURE_TOKEN_CREDENTIALS": "EnvironmentCredential",
            "NO_GCE_CHECK": "true",
            **logins[login],
        }

    def answer(self, request: Request) -> Answer:
        target = urlsplit(request.target)
        fields = dict(parse_qsl(f"{target.query}&{request.body.decode()}"))
        if self.is_down:
            # No library retries or remembers this status.
            return 403, {"error": "temporarily_unavailable"}
        if target.path in ("/container", "/sts", "/sts/"):
            return self._aws(fields)
        if target.path.startswith(("/identity", "/adfs")):
            return self._azure(request, fields)
        if target.path.endswith(("/google", "/token")):
            return 200, {"access_token": self.issuer.token(self.lifetime), "expires_in": self.lifetime}
        if "/service-accounts/" in target.path:
            return 200, {"email": ACCOUNT, "scopes": [], "aliases": ["default"]}
        return (200, b"project") if target.path == "/" or "project-id" in target.path else (404, {})

    def _aws(self, fields: dict[str, str]) -> Answer:
        name = secrets.token_hex(10)
        secret = secrets.token_hex(20)
        expiry = int(time.time()) + self.lifetime
        self.keys[name] = secret, expiry
        keys = {
            "AccessKeyId": name,
            "SecretAccessKey": secret,
            "Expiration": datetime.fromtimestamp(expiry, UTC).isoformat(),
        }
        if "RoleArn" not in fields:
            return 200, keys | {"Token": "session"}
        if fields.get("ExternalId") != "partner":
            return 403, b"<ErrorResponse><Error><Code>AccessDenied</Code><Message>no</Message></Error></ErrorResponse>"
        xml = "".join(f"<{tag}>{text}</{tag}>" for tag, text in (keys | {"SessionToken": "session"}).items())
        for tag in ("Credentials", "AssumeRoleResult", "AssumeRoleResponse"):
            xml = f"<{tag}>{xml}</{tag}>"
        return 200, xml.encode()

    def _azure(self, request: Request, fields: dict[str, str]) -> Answer:
        if "openid-configuration" in request.target:
            base = f"{self.secure_web.url}/adfs"
            return 200, {
                "issuer": base,
                "authorization_endpoint": f"{base}/authorize",
                "token_endpoint": f"{base}/token",
            }
        secret = fields.get("client_secret") or request.headers["X-IDENTITY-HEADER"]
        if secret != SECRET:
            return 401, {"error": "invalid_client", "error_description": f"{secret} is wrong"}
        if "https://127.0.0.1" not in (fields.get("resource"), fields.get("scope", "").removesuffix("/.default")):
            return 400, {"error": "invalid_resource"}
        times = {"expires_in": self.lifetime, "expires_on": int(time.time()) + self.lifetime}
        return 200, {"access_token": self.issuer.token(self.lifetime), "token_type": "Bearer", **times}

    def _swap(self, token: str) -> str:
        """Returns a token for the broker, which is invalid unless that of the cloud is valid."""
        if "." not in token:
            user, expiry = self._check_signed_url(decoded(token).decode())
        else:
            header, claims, signature = map(decoded, token.split("."))
            user = "alice"
            expiry = self.issuer.issued.get(token, 0)
            if json.loads(header)["alg"] == "GOOG_OAUTH2_TOKEN" and json.loads(claims)["sub"] == ACCOUNT:
                expiry = min(json.loads(claims)["exp"], self.issuer.issued.get(signature.decode(), 0))
        if expiry > time.time():
            self.accepted.append(token)
        return self.issuer.token(expiry - time.time(), user)

    def _check_signed_url(self, url: str) -> tuple[str, float]:
        """Checks a Signature Version 4. Each key is another user, as each session of a role is for MSK."""
        query = dict(parse_qsl(urlsplit(url).query))
        signature = query.pop("X-Amz-Signature")
        _ = query.pop("User-Agent")
        name, day, *_ = query["X-Amz-Credential"].split("/")
        secret, expiry = self.keys.get(name, ("", 0))
        scope = [day, REGION, "kafka-cluster", "aws4_request"]
        pairs = "&".join(f"{field}={quote(value, safe='')}" for field, value in sorted(query.items()))
        request = f"GET\n/\n{pairs}\nhost:kafka.{REGION}.amazonaws.com\n\nhost\n{hashlib.sha256().hexdigest()}"
        text = ["AWS4-HMAC-SHA256", query["X-Amz-Date"], "/".join(scope), hashlib.sha256(request.encode()).hexdigest()]
        key = f"AWS4{secret}".encode()
        for part in [*scope, "\n".join(text)]:
            key = hmac.digest(key, part.encode(), "sha256")
        is_valid = key.hex() == signature and query["Action"] == "kafka-cluster:Connect"
        return name, min(expiry, time.time() + 900) if is_valid else 0


@contextmanager
def _gate(address: str, broker: str, pem: Path, swap: Callable[[str], str]) -> Iterator[None]:
    async def copy(
        reader: asyncio.StreamReader, writer: asyncio.StreamWriter, change: Callable[[bytes], bytes]
    ) -> None:
        with suppress(OSError, asyncio.IncompleteReadError):
            while True:
                frame = change(await reader.readexactly(int.from_bytes(await reader.readexactly(4), "big")))
                writer.write(len(frame).to_bytes(4, "big") + frame)
        writer.close()

    def with_swapped_token(frame: bytes) -> bytes:
        found = frame.startswith(_SASL_AUTHENTICATE) and re.search(rb"n,,\x01auth=Bearer (.*?)\x01", frame)
        if not found:
            return frame
        message = f"n,,\x01auth=Bearer {swap(found[1].decode())}\x01\x01".encode()
        # Version 2 has the length plus one as a varint. It takes two bytes for all of these tokens.
        length = len(message) + 1
        return frame[: found.start() - 2] + bytes([length & 127 | 128, length >> 7]) + message + b"\0"

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        answers, requests = await asyncio.open_connection(*broker.split(":"))
        await asyncio.gather(copy(reader, requests, with_swapped_token), copy(answers, writer, bytes))

    async def listen() -> None:
        host, port = address.split(":")
        server = await asyncio.start_server(serve, host, int(port), ssl=server_context(pem))
        started.set()
        await asyncio.to_thread(stopped.wait)
        server.close()

    started = threading.Event()
    stopped = threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(listen()), daemon=True)
    thread.start()
    started.wait()
    try:
        yield
    finally:
        stopped.set()
        thread.join()
