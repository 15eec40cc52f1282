"""Makes, stores and uses RSA keys: one private key per node or application, public keys of everyone else.

    key id = first 16 hex digits of SHA-256 over the DER SubjectPublicKeyInfo

Rule: a key is parsed once and kept as an object, and a private key that others could read is refused, not used.
Source: RFC 8017 (RSASSA-PKCS1-v1_5), RFC 5280 (SubjectPublicKeyInfo).
"""

from __future__ import annotations

import contextlib
import os
import stat
import tempfile
from hashlib import sha256
from pathlib import Path
from typing import Final

from cryptography.exceptions import InternalError, InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

from meshnode.auth.private_directory import make_private_directory
from meshnode.base.errors import InvalidRequest
from meshnode.base.texts import plain_text
from meshnode.presence import is_there

KEY_BITS: Final = 2048
"""Size of keys made here, and the smallest accepted."""

KEY_BITS_MAX: Final = 4096
"""A larger key would only slow the event loop: signing costs about the cube of the size."""

PEM_BYTES_MAX: Final = 16_384

_PADDING: Final = padding.PKCS1v15()
_HASH: Final = hashes.SHA256()


class PublicKey:
    """Somebody's public key."""

    def __init__(self, key: rsa.RSAPublicKey) -> None:
        self.rsa: Final = key
        self.key_id = _key_id(key)

    @classmethod
    def parse(cls, pem: str) -> PublicKey:
        """Read a PEM SubjectPublicKeyInfo. Raises InvalidRequest: not RSA of 2,048 to 4,096 bits, or not a PEM."""
        if len(pem) > PEM_BYTES_MAX:
            raise InvalidRequest("public key is too long", bytes_max=PEM_BYTES_MAX)
        try:
            key = serialization.load_pem_public_key(pem.encode())
        except (ValueError, UnsupportedAlgorithm) as error:
            raise InvalidRequest("public key cannot be read") from error
        if not isinstance(key, rsa.RSAPublicKey):
            raise InvalidRequest("public key is not an RSA key")
        _check_bits(key.key_size)
        return cls(key)

    def pem(self) -> str:
        """The key as it is kept: every PEM of one key reads the same."""
        return _public_pem(self.rsa)

    def verify(self, signature: bytes, data: bytes) -> bool:
        """Whether `signature` is this key's over `data`; about 20 microseconds."""
        try:
            self.rsa.verify(signature, data, _PADDING, _HASH)
        except InvalidSignature:
            return False
        return True


class PrivateKey:
    """A caller's own key."""

    def __init__(self, key: rsa.RSAPrivateKey) -> None:
        _check_bits(key.key_size)
        public = key.public_key()
        self.rsa: Final = key
        self.key_id = _key_id(public)
        self.public_pem = _public_pem(public)

    @classmethod
    def generate(cls) -> PrivateKey:
        """Make an RSA-2048 key; takes 20 to 500 ms of CPU."""
        return cls(rsa.generate_private_key(public_exponent=65_537, key_size=KEY_BITS))

    def sign(self, data: bytes) -> bytes:
        """RSASSA-PKCS1-v1_5 with SHA-256 over `data`; 250 microseconds with AVX512-IFMA, else 700, the interpreter lock released."""
        return self.rsa.sign(data, _PADDING, _HASH)

    def public_key(self) -> PublicKey:
        """The public half."""
        return PublicKey(self.rsa.public_key())

    def private_pem(self) -> bytes:
        """PKCS #8 in PEM, unencrypted: for a file of mode 0600 and nothing else."""
        return self.rsa.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )


def parse_private_key(pem: bytes) -> PrivateKeyTypes:
    """Read a private key of any kind from an unencrypted PEM.

    An RSA key proves itself by a signature that its public half believes. That its factors are primes is not tested
    again: it takes a hundred times as long, and longer than the rest of most commands.

    Raises:
        ValueError, TypeError, UnsupportedAlgorithm: it is no such PEM, or the numbers do not belong together.
    """
    key = serialization.load_pem_private_key(pem, password=None, unsafe_skip_rsa_key_validation=True)
    if isinstance(key, rsa.RSAPrivateKey):
        try:
            key.public_key().verify(key.sign(b"", _PADDING, _HASH), b"", _PADDING, _HASH)
        except (InvalidSignature, InternalError) as error:
            raise ValueError("the numbers of the RSA key do not belong together") from error
    return key


def load_private_key(path: Path) -> PrivateKey:
    """Read a private key from a PEM file.

    Raises:
        InvalidRequest: the file is missing or unreadable, group or others may read it, it is encrypted, not RSA,
            or not of 2,048 to 4,096 bits.
    """
    try:
        check_private_mode(path)
        pem = plain_text(path.read_bytes())
    except OSError as error:
        raise InvalidRequest("private key cannot be read", file=str(path), detail=error.strerror) from error
    try:
        key = parse_private_key(pem)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise InvalidRequest("private key cannot be read", file=str(path)) from error
    if not isinstance(key, rsa.RSAPrivateKey):
        raise InvalidRequest("private key is not an RSA key", file=str(path))
    return PrivateKey(key)


def load_or_create_private_key(path: Path) -> PrivateKey:
    """Read the key at `path`, or make one there: durable on return, mode 0600, never half written.

    Of two processes that start at once, one makes the key and both use it.

    Raises:
        InvalidRequest: as `load_private_key`, or the file cannot be made.
    """
    if is_there(path):
        return load_private_key(path)
    key = PrivateKey.generate()
    try:
        is_mine = write_private_file(path, key.private_pem())
    except OSError as error:
        raise InvalidRequest("private key cannot be made", file=str(path), detail=error.strerror) from error
    return key if is_mine else load_private_key(path)


def write_private_file(path: Path, data: bytes, *, is_replacing: bool = False) -> bool:
    """Make a file of mode 0600 in one step, durably; False where there is one already, which stays unless it is replaced.

    Its directory is made where it is missing, for this user alone.
    """
    make_private_directory(path.parent)
    descriptor, temporary = tempfile.mkstemp(prefix=f".{path.name}.", dir=path.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        try:
            if is_replacing:
                os.replace(temporary, path)  # noqa: PTH105
            else:
                os.link(temporary, path)  # unlike rename, a link never takes the place of what is there
        except FileExistsError:
            return False
    finally:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(temporary)  # noqa: PTH108
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
    return True


def check_private_mode(path: Path) -> None:
    """Check that a secret's file is for its owner alone.

    Raises:
        InvalidRequest: group or others have any right to it. OSError: it cannot be looked at.
    """
    mode = stat.S_IMODE(path.stat().st_mode)
    if mode & 0o077:
        raise InvalidRequest(
            "file of a secret is open to group or others; set its mode to 0600", file=str(path), mode=f"{mode:04o}"
        )


def _key_id(key: rsa.RSAPublicKey) -> str:
    der = key.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    return sha256(der).hexdigest()[:16]


def _public_pem(key: rsa.RSAPublicKey) -> str:
    pem = key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    return pem.decode("ascii")


def _check_bits(bits: int) -> None:
    if not KEY_BITS <= bits <= KEY_BITS_MAX:
        raise InvalidRequest("rsa key has a size out of range", bits=bits, bits_min=KEY_BITS, bits_max=KEY_BITS_MAX)
