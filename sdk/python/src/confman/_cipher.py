"""Encrypts the cache files that have secrets or service instances. Needs the extra `cache`."""
import base64
import contextlib
import os
import stat

from ._options import Path

_KEY_BYTES, _NONCE_BYTES = 32, 12
_ASSOCIATED_DATA = b"confman sdk cache 1"


def _is_private(path: str, status: os.stat_result) -> bool:
    """Kubernetes and systemd give a process its keys through the group."""
    folder = os.environ.get("CREDENTIALS_DIRECTORY")
    group_may_read = status.st_uid == 0 or bool(folder and path.startswith(folder + "/"))
    return os.name != "posix" or not status.st_mode & (0o037 if group_may_read else 0o077)


def _read_key(path: str) -> bytes:
    try:
        status = os.stat(path)
        if not stat.S_ISREG(status.st_mode):
            raise ValueError(f"cannot read the cache key file {path}: it is not a regular file")
        with open(path, "rb") as file:
            key = file.read(4 * _KEY_BYTES)
    except OSError as e:
        raise ValueError(f"cannot read the cache key file {path}: {e.strerror}") from None
    if not _is_private(path, status):
        raise ValueError(f"other users can access the cache key file {path} "
                         "(chmod 600, or 440 if root owns it)")
    if len(key) != _KEY_BYTES:
        text, key = key.removesuffix(b"\n"), b""
        with contextlib.suppress(ValueError):
            key = base64.b16decode(text, casefold=True) if len(text) == 2 * _KEY_BYTES else (
                base64.b64decode(text, validate=True))
    if len(key) != _KEY_BYTES:
        raise ValueError(f"the cache key file {path} must have 32 bytes, as they are, in "
                         "hexadecimal or in base64")
    return key


class Cipher:
    def __init__(self, key_file: Path) -> None:
        key = _read_key(os.fspath(key_file))
        try:
            from cryptography.exceptions import InvalidTag
            from cryptography.hazmat.primitives.ciphers.aead import AESGCM
        except ImportError:
            raise ValueError("a cache key needs: pip install 'confman-sdk[cache]'") from None
        self._aes, self._invalid = AESGCM(key), InvalidTag

    def encrypt(self, data: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._aes.encrypt(nonce, data, _ASSOCIATED_DATA)

    def decrypt(self, data: bytes) -> bytes:
        """Raises ValueError if the data is damaged, or was encrypted with another key."""
        try:
            return self._aes.decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], _ASSOCIATED_DATA)
        except self._invalid:
            raise ValueError("the tag is wrong") from None
