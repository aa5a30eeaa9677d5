"""Creates and reads the cluster's certificate authority (CA), which issues the HTTPS certificates of its hosts.

The CA is two files in the folder of secrets, which every host has. It does not expire, because that would lock out all
clients on the same day. Like `cluster.secret` beside it, it is valid until the operator replaces it. Import this module
only where it is needed: `cryptography` takes 8 MB.
"""

import ipaddress
import os
import stat
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from common import hostport
from common.errors import ConfigError, FatalError
from common.file_helpers import flush_folder, read_text, write_private

CERTIFICATE = "cluster-ca.pem"
KEY = "cluster-ca.key"
ORGANIZATION = "Threefold cluster CA"  # A collector recognizes the CA by this part of its subject.
BEGINS = datetime(2000, 1, 1, tzinfo=UTC)  # It is fixed, so that a wrong clock at the creation does no lasting harm.
NEVER = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)  # RFC 5280, 4.1.2.5 reserves this time for "no expiry".
COPY_ADVICE = f"copy {CERTIFICATE} and {KEY} from another host"

T = TypeVar("T")


@dataclass(frozen=True)
class Authority:
    """The certificate of a CA, with its key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def pem(self) -> str:
        """The certificate that clients trust. It is not secret."""
        return _certificate_pem(self.certificate)

    @property
    def fingerprint(self) -> str:
        """The SHA-256 of the certificate's DER form, in hexadecimal digits."""
        return self.certificate.fingerprint(hashes.SHA256()).hex()

    def issue(self, names: Sequence[str], begins: datetime, expires: datetime) -> str:
        """Make a server certificate for host names and IP addresses. Returns its new key and its chain, as PEM."""
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Threefold host")])
        alternatives = [
            x509.DNSName(name) if hostport.is_name(name) else x509.IPAddress(ipaddress.ip_address(name))
            for name in names
        ]
        certificate = (
            _builder(subject, key, begins, expires, is_ca=False)
            .issuer_name(self.certificate.subject)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key()), critical=False)
            .add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .sign(self.key, hashes.SHA256())
        )
        return _key_pem(key) + _certificate_pem(certificate) + self.pem


def ensure_authority(folder: Path) -> Authority:
    """Return the CA in a folder, creating it if there is none.

    No file is ever replaced. If only the key exists, as after an interrupted run, a certificate is made for that key.

    Raises:
        FatalError: a file cannot be written, or an existing one is invalid.
    """
    if os.path.lexists(folder / CERTIFICATE):
        return read_authority(folder)
    if not os.path.lexists(folder / KEY):
        _store(folder / KEY, _key_pem(ec.generate_private_key(ec.SECP256R1())))
    key = _read_key(folder)
    # The name tells the CAs of two clusters apart. It follows from the key, so clients also accept the hosts'
    # certificates after a lost certificate of the CA was made again.
    key_id = x509.SubjectKeyIdentifier.from_public_key(key.public_key()).digest.hex()
    subject = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, ORGANIZATION),
            x509.NameAttribute(NameOID.COMMON_NAME, f"Threefold {key_id[:16]}"),
        ]
    )
    certificate = _builder(subject, key, BEGINS, NEVER, is_ca=True).issuer_name(subject).sign(key, hashes.SHA256())
    _store(folder / CERTIFICATE, _certificate_pem(certificate))
    return read_authority(folder)


def read_authority(folder: Path) -> Authority:
    """Read the CA in a folder. Raises ConfigError if a file is missing or invalid, or if the two do not match."""
    if not os.path.lexists(folder / CERTIFICATE):
        raise ConfigError(
            f"{folder} has no {CERTIFICATE}: {COPY_ADVICE}. If no host has them, run `threefold keys ca {folder}`"
        )
    certificate = _read(folder / CERTIFICATE, x509.load_pem_x509_certificate)
    key = _read_key(folder)
    if certificate.public_key() != key.public_key():
        raise ConfigError(f"{folder / KEY} is not the key of {CERTIFICATE}: {COPY_ADVICE}")
    return Authority(certificate, key)


def _builder(
    subject: x509.Name, key: ec.EllipticCurvePrivateKey, begins: datetime, expires: datetime, *, is_ca: bool
) -> x509.CertificateBuilder:
    """Start a certificate with the extensions that strict verifiers, such as that of Python 3.13, require."""
    usage = x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begins)
        .not_valid_after(expires)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _read_key(folder: Path) -> ec.EllipticCurvePrivateKey:
    """Read the CA's private key. Raises ConfigError unless it is an EC key that other accounts cannot access."""
    path = folder / KEY
    key = _read(path, lambda pem: serialization.load_pem_private_key(pem, password=None))
    if path.stat().st_mode & stat.S_IRWXO:
        raise ConfigError(f"every account may read {path}: run `chmod 600 {path}`")
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ConfigError(f"{path} was not made by `threefold keys ca`: for another CA, use [facade] tls_cert")
    return key


def _read(path: Path, parse: Callable[[bytes], T]) -> T:
    """Read and parse one file of the CA, turning any failure into a ConfigError with advice."""
    try:
        return parse(read_text(path).encode())
    except OSError as error:
        advice = "give it the owner of its folder" if isinstance(error, PermissionError) else COPY_ADVICE
        raise ConfigError(f"cannot read {path}: {error.strerror}; {advice}") from error
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:  # A key with a passphrase raises TypeError.
        raise ConfigError(f"{path} is damaged: {COPY_ADVICE}") from error


def _store(path: Path, text: str) -> None:
    """Write a file durably, so that a power failure cannot leave the certificate without its key."""
    write_private(path, text)
    try:
        flush_folder(path.parent)
    except OSError as error:
        raise FatalError(f"cannot flush {path.parent}: {error.strerror}") from error


def _certificate_pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _key_pem(key: ec.EllipticCurvePrivateKey) -> str:
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return pem.decode()
