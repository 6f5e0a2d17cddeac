"""The files with the last known good configs, flags and service instances.

Each is replaced atomically, and only its owner can read it. A damaged file is an error only if the
client has to start from it; the next valid snapshot overwrites it.
"""
import atexit
import codecs
import contextlib
import hashlib
import json
import os
import tempfile
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, NamedTuple, TypeVar

from ._binding import Item, item_value, resolve_prefix
from ._cipher import Cipher
from ._errors import CacheError
from ._options import Path

T = TypeVar("T")

_FORMAT = 1
_ENTRIES_PER_STEP, _PAUSE_STEP_S, _PAUSE_MAX_S = 200, 0.02, 2.0


def _checksum_head(*rest: bytes) -> bytes:
    """The beginning of a file: a first member that has the checksum of the rest."""
    checksum = hashlib.sha256()
    for piece in rest:
        checksum.update(piece)
    return b'{"sha256":"%s",' % checksum.hexdigest().encode()


def _parse(data: bytes, loads: Callable[[bytes], Any]) -> Any:
    """Accepts a file without a checksum, as earlier releases wrote it."""
    data, size = data.removeprefix(codecs.BOM_UTF8).strip(), len(_checksum_head(b""))
    content = loads(data)
    if "sha256" in content and data[:size] != _checksum_head(data[size:]):
        raise ValueError("wrong checksum")
    return content


class Owner(NamedTuple):
    """Whose file it is. The project and the subject are empty if they are not known."""
    environment: str
    project: str = ""
    subject: str = ""


class Saver:
    """Combines the writes of a large file. A pause follows each write: none below 200 entries, and
    a second for 10,000. What changes during the pause is written at its end, or when the client
    closes or the program exits. A saver belongs to one process."""

    def __init__(self, write: Callable[[], None], report: Callable[[CacheError], None]) -> None:
        self._write, self._report, self._process = write, report, os.getpid()
        self.lock = threading.RLock()       # held during a write
        self._timer: threading.Timer | None = None
        self._is_due = self._closed = False
        self._written_at = float("-inf")

    def save(self, entries: int) -> None:
        pause = min(entries // _ENTRIES_PER_STEP * _PAUSE_STEP_S, _PAUSE_MAX_S)
        with self.lock:
            self._is_due = True
            if not self._closed and (left := self._written_at + pause - time.monotonic()) > 0:
                if not self._timer:
                    self._timer = threading.Timer(left, self.flush)
                    self._timer.daemon = True
                    self._timer.start()
                    atexit.register(self.close)
                return
        self.flush()

    def flush(self) -> None:
        try:
            with self.lock:
                if self._is_due:
                    self._is_due = False
                    try:
                        self._write()
                    finally:
                        self._written_at = time.monotonic()
                        if self._timer:
                            self._timer.cancel()
                            self._timer = None
                            atexit.unregister(self.close)
        except CacheError as e:
            self._report(e)

    def close(self) -> None:
        if os.getpid() == self._process:    # The child of a fork inherits the handlers of atexit.
            self._closed = True
            self.flush()


class CacheFile:
    def __init__(self, path: Path, owner: Callable[[], Owner], what: str,
                 cipher: Cipher | None = None) -> None:
        self.path = os.path.abspath(path)
        self._owner, self._what, self._cipher = owner, what, cipher
        self._author: Owner | None = None

    def prepare(self) -> Owner:
        """Keeps a delayed write from naming a key that came after its content."""
        self._author = self._owner()
        return self._author

    def write(self, content: Mapping[str, Any], **lists: Iterable[str]) -> None:
        """`lists` has further members, whose elements are JSON already."""
        author = self._author or self._owner()
        owner = {name: value for name, value in author._asdict().items() if value}
        head = json.dumps({"format": _FORMAT, "prefix": None, **owner, **content})[1:-1]
        rest = [head.encode()]      # Each copy of a large file would cost as much as its checksum.
        for member, texts in lists.items():
            rest += f', "{member}": ['.encode(), ", ".join(texts).encode(), b"]"
        rest.append(b"}")
        pieces = ([self._cipher.encrypt(b"".join([b"{", *rest]))] if self._cipher
                  else [_checksum_head(*rest), *rest])
        folder, name = os.path.split(self.path)
        temporary = None
        try:
            descriptor, temporary = tempfile.mkstemp(prefix=name + ".", dir=folder)  # mode 0600
            with open(descriptor, "wb") as file:
                file.writelines(pieces)
                file.flush()
                os.fsync(descriptor)
            os.replace(temporary, self.path)
        except OSError as e:
            if temporary:
                with contextlib.suppress(OSError):
                    os.unlink(temporary)
            raise CacheError(f"cannot write the cache file {self.path}: {e.strerror}") from None

    def remove(self) -> None:
        try:
            os.unlink(self.path)
        except (FileNotFoundError, NotADirectoryError):
            pass
        except OSError as e:
            raise CacheError(f"cannot remove the cache file {self.path}: {e.strerror}") from None

    def mismatch(self) -> CacheError:
        return CacheError(f"the cache file {self.path} is of another environment, prefix or "
                          "format; give each its own file")

    def _check_owner(self, content: Mapping[str, Any]) -> None:
        owner = self._owner()
        # Earlier releases wrote "default" for an account whose name looks like a project's key.
        is_old = (content["environment"] == "default" and self._what == "configs"
                  and owner.environment.startswith("key:"))
        if content["format"] != _FORMAT or (content["environment"] != owner.environment
                                            and not is_old):
            raise self.mismatch()
        for name, own in ("project", owner.project), ("subject", owner.subject):
            if own and content.get(name, own) != own:
                raise CacheError(f"the cache file {self.path} is not used: it is for the {name} "
                                 f'"{content[name]}"')

    def read(self, convert: Callable[[dict[str, Any]], T],
             loads: Callable[[bytes], Any] = json.loads) -> T | None:
        """Returns None if there is no file. An exception in `convert` means that it is damaged."""
        try:
            with open(self.path, "rb") as file:
                data = file.read()
            content = _parse(self._cipher.decrypt(data) if self._cipher else data, loads)
            self._check_owner(content)
            return convert(content)
        except FileNotFoundError:
            return None
        except OSError as e:
            raise CacheError(f"cannot read the cache file {self.path}: {e.strerror}") from None
        except (ValueError, LookupError, TypeError, AttributeError):
            pass
        if self._cipher:
            raise CacheError(f"{self.path} is not used: it is damaged, or was written with another "
                             "key")
        raise CacheError(f"the cache file {self.path} is damaged; it is replaced when a server "
                         f"sends valid {self._what}")


class CachedConfigs(NamedTuple):
    project: str
    revision: int
    items: dict[str, Item]
    missing: list[str]      # the keys of the secrets that the file lacks


class ConfigCache:
    """A plain file without the secrets. With a key, an encrypted one beside it has everything."""

    def __init__(self, path: Path, owner: Callable[[], Owner], prefix: str,
                 cipher: Cipher | None) -> None:
        """An empty prefix stands for the project's."""
        self._plain = CacheFile(path, owner, "configs")
        self.path, self.has_key = self._plain.path, cipher is not None
        self._secrets = CacheFile(self.path + ".secrets", owner, "configs", cipher)
        self._owner, self._prefix = owner, prefix
        self._head: dict[str, Any] = {}
        # The JSON of each config in the plain file, and of those that differ in the encrypted one.
        self._texts, self._secret_texts = dict[str, str](), dict[str, str]()

    def update(self, revision: int, items: Mapping[str, Item], keys: Collection[str]) -> bool:
        """Prepares the next write. Only these keys have changed since the last call. Returns
        whether a secret has changed."""
        self._secrets.prepare()
        self._head = {"prefix": resolve_prefix(self._prefix, self._plain.prepare().project),
                      "revision": revision}
        secrets = {key: self._secret_texts.get(key) for key in keys}
        for key in sorted(keys):
            self._secret_texts.pop(key, None)
            if not (item := items.get(key)):
                self._texts.pop(key, None)
                continue
            if item.get("secret"):
                self._secret_texts[key], item = json.dumps(item), {"key": key, "secret": True}
            self._texts[key] = json.dumps(item)
        return any(self._secret_texts.get(key) != text for key, text in secrets.items())

    def write(self) -> None:
        """The encrypted file is replaced or removed first, so it is never the older one."""
        head = self._head
        try:
            if self.has_key and self._secret_texts:
                self._secrets.write(head, configs=(self._texts | self._secret_texts).values())
            else:
                self._secrets.remove()
        except CacheError:
            self._secrets.remove()
            raise
        finally:
            self._plain.write(head, configs=self._texts.values())

    def forget_secrets(self, unresolved: Collection[str]) -> None:
        """A secret that was deleted or withdrawn must not return from the file."""
        try:
            cached = self.read_encrypted() if unresolved else None
        except CacheError:
            return
        if cached and any(cached.items.get(key, {}).get("secret") for key in unresolved):
            self._secrets.remove()

    def read_encrypted(self) -> CachedConfigs | None:
        return self._read(self._secrets) if self.has_key else None

    def read_plain(self) -> CachedConfigs | None:
        return self._read(self._plain)

    def _read(self, file: CacheFile) -> CachedConfigs | None:
        def convert(content: dict[str, Any]) -> CachedConfigs:
            project = self._owner().project or str(content.get("project", ""))
            if content["prefix"] != resolve_prefix(self._prefix, project):
                raise file.mismatch()
            missing = [str(item["key"]) for item in content["configs"]
                       if item.get("secret") and file is self._plain]
            items = {item["key"]: item for item in content["configs"]}
            for key in missing:
                del items[key]
            if not all(key.startswith(content["prefix"]) and "value" in item
                       for key, item in items.items()):
                raise ValueError("a config is not valid")
            for key, item in items.items():
                if item.get("type") == "bytes":
                    item_value(key, item)   # raises if it is not Base64
            return CachedConfigs(project, int(content["revision"]), items, missing)
        return file.read(convert)
