"""Certificates with and without faults, and key stores, made by other code than Headwater's."""

from __future__ import annotations

import hashlib
import struct
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, pkcs12
from cryptography.x509.oid import ExtendedKeyUsageOID

ADDRESS = x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))])
AUTHORITY = x509.BasicConstraints(ca=True, path_length=None)
CLIENT_ONLY = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])


def read_key(folder: Path, name: str) -> Any:
    return serialization.load_pem_private_key((folder / f"{name}.key").read_bytes(), None)


def read_certificate(folder: Path, name: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate((folder / f"{name}.crt").read_bytes())


def join(folder: Path, name: str, *parts: str) -> None:
    (folder / name).write_text("".join((folder / part).read_text() for part in parts))


def issue(
    folder: Path, name: str, *extensions: Any, by: str = "ca", days: int = 2, starts_in: int = -2, key: Any = None
) -> None:
    """Writes `NAME.key`, `NAME.crt`, and `NAME.pem` with both. The certificate expires in `days`."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    now = datetime.now(UTC)
    text = key.private_bytes(Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (folder / f"{name}.key").write_bytes(text)
    signer = read_key(folder, by)
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name.from_rfc4514_string(f"CN={name}"))
        .issuer_name(x509.Name.from_rfc4514_string(f"CN={by}"))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now + timedelta(days=starts_in))
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
    )
    for extension in extensions:
        builder = builder.add_extension(extension, critical=extension is AUTHORITY)
    if AUTHORITY in extensions:
        # Python 3.13 rejects an authority that does not say what its key is for.
        usage = x509.KeyUsage(
            True, *[False] * 4, key_cert_sign=True, crl_sign=True, encipher_only=False, decipher_only=False
        )
        builder = builder.add_extension(usage, critical=True)
    (folder / f"{name}.crt").write_bytes(builder.sign(signer, SHA256()).public_bytes(Encoding.PEM))
    join(folder, f"{name}.pem", f"{name}.key", f"{name}.crt")


def make_certificates(folder: Path) -> None:
    """Creates a CA, servers' certificates with and without faults, and a client's certificate with a chain."""
    for name in ("ca", "selfsigned"):
        issue(folder, name, AUTHORITY, ADDRESS, by=name, days=30)
    issue(folder, "expired", ADDRESS, days=-1)
    issue(folder, "server", ADDRESS)
    issue(folder, "localhost", x509.BasicConstraints(ca=False, path_length=None))
    issue(folder, "notaserver", ADDRESS, CLIENT_ONLY)
    issue(folder, "stranger", ADDRESS, by="selfsigned")
    issue(folder, "intermediate", AUTHORITY)
    issue(folder, "client", CLIENT_ONLY, by="intermediate", key=rsa.generate_private_key(65537, 2048))
    join(folder, "chain.crt", "client.crt", "intermediate.crt")
    join(folder, "client.pem", "intermediate.crt", "client.pem")
    join(folder, "two.pem", "stranger.pem", "client.pem")


def pkcs12_key_store(folder: Path, name: str, password: str) -> bytes:
    key = read_key(folder, name)
    certificate = read_certificate(folder, name)
    encryption = serialization.BestAvailableEncryption(password.encode())
    return pkcs12.serialize_key_and_certificates(None, key, certificate, None, encryption)


def jks_trust_store(folder: Path, name: str, password: str) -> bytes:
    """Returns what `keytool -importcert` writes, without Java. The slow tests give the same bytes to Apache Kafka."""
    der = read_certificate(folder, name).public_bytes(Encoding.DER)
    # Magic number, version and number of entries; then the entry's kind, alias, date, format and length.
    body = struct.pack(">III IH2sQH5sI", 0xFEEDFEED, 2, 1, 2, 2, b"ca", 0, 5, b"X.509", len(der)) + der
    return body + hashlib.sha1(password.encode("utf-16-be") + b"Mighty Aphrodite" + body).digest()
