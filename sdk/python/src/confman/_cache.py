"""The files with the last known good configs and flags.

Each is replaced atomically, and only its owner can read it. A damaged file is an error only if the
client has to start from it; the next valid snapshot overwrites it.
"""
import codecs
import contextlib
import hashlib
import json
import os
import tempfile
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from ._binding import Item
from ._errors import CacheError
from ._options import Path

T = TypeVar("T")

_FORMAT = 1


def _checksum_head(rest: bytes) -> bytes:
    """The beginning of a file: a first member that has the checksum of the rest."""
    return b'{"sha256":"%s",' % hashlib.sha256(rest).hexdigest().encode()


def _parse(data: bytes) -> Any:
    """Accepts a file without a checksum, as earlier releases wrote it."""
    data, size = data.removeprefix(codecs.BOM_UTF8).strip(), len(_checksum_head(b""))
    content = json.loads(data)
    if "sha256" in content and data[:size] != _checksum_head(data[size:]):
        raise ValueError("wrong checksum")
    return content


class CacheFile:
    def __init__(self, path: Path, environment: Callable[[], str],
                 prefix: str | None = None) -> None:
        """Without a prefix, it is the file of the flags."""
        self.path = os.path.abspath(path)
        self._subject = "flags" if prefix is None else "configs"
        self._environment, self._prefix = environment, prefix

    def _head(self) -> dict[str, Any]:
        return {"format": _FORMAT, "environment": self._environment(), "prefix": self._prefix}

    def write(self, content: Mapping[str, Any]) -> None:
        rest = json.dumps({**self._head(), **content}).encode()[1:]
        folder, name = os.path.split(self.path)
        temporary = None
        try:
            descriptor, temporary = tempfile.mkstemp(prefix=name + ".", dir=folder)  # mode 0600
            with open(descriptor, "wb") as file:
                file.write(_checksum_head(rest) + rest)
                file.flush()
                os.fsync(descriptor)
            os.replace(temporary, self.path)
        except OSError as e:
            if temporary:
                with contextlib.suppress(OSError):
                    os.unlink(temporary)
            raise CacheError(f"cannot write the cache file {self.path}: {e.strerror}") from None

    def read(self, convert: Callable[[dict[str, Any]], T]) -> T | None:
        """Returns None if there is no file. An exception in `convert` means that it is damaged."""
        try:
            with open(self.path, "rb") as file:
                content = _parse(file.read())
            head = self._head()
            # Earlier releases wrote "default" for an account whose name looks like a project's key.
            if (content["environment"] == "default" and self._prefix is not None
                    and head["environment"].startswith("key:")):
                content["environment"] = head["environment"]
            if any(content[name] != value for name, value in head.items()):
                raise CacheError(f"the cache file {self.path} is of another environment, prefix or "
                                 "format; give each its own file")
            return convert(content)
        except FileNotFoundError:
            return None
        except OSError as e:
            raise CacheError(f"cannot read the cache file {self.path}: {e.strerror}") from None
        except (ValueError, LookupError, TypeError, AttributeError):
            pass
        raise CacheError(f"the cache file {self.path} is damaged; it is replaced when a server "
                         f"sends valid {self._subject}")


def dump_configs(revision: int, items: Mapping[str, Item]) -> dict[str, Any]:
    """Lists secrets without their values."""
    return {"revision": revision, "configs": [{"key": key, "secret": True} if item.get("secret")
                                              else item for key, item in sorted(items.items())]}


def load_configs(content: dict[str, Any]) -> tuple[int, dict[str, Item], list[str]]:
    """The revision, the configs and the keys of the secrets."""
    items = {item["key"]: item for item in content["configs"] if not item.get("secret")}
    secrets = [str(item["key"]) for item in content["configs"] if item.get("secret")]
    if not all(key.startswith(content["prefix"]) and "value" in item
               for key, item in items.items()):
        raise ValueError("a config is not valid")
    return int(content["revision"]), items, secrets
