"""A source for pydantic-settings. Needs the extra `settings`."""
import contextlib
from typing import Any

from pydantic.fields import FieldInfo
from pydantic_settings import BaseSettings, InitSettingsSource, PydanticBaseSettingsSource

from ._binding import Document, construct_settings, current_offer, normalize_prefix
from ._client import Client
from ._errors import ConfigError
from ._options import Path

__all__ = ["ConfmanSource"]


class ConfmanSource(PydanticBaseSettingsSource):
    """Gives a settings class the configs of the project, or those below a prefix. Return it from
    the class's `settings_customise_sources`, where its position sets its priority.

    `Settings()` then loads the configs once, with `client` or else with the CONFMAN_ variables.
    `cache_file` is for that load, and defaults to CONFMAN_CACHE_FILE; each prefix needs its own.
    `client.config(prefix, Settings)` constructs the class again at each change.
    """

    def __init__(self, settings_cls: type[BaseSettings], prefix: str = "",
                 client: Client | None = None, cache_file: Path | None = None) -> None:
        super().__init__(settings_cls)
        self._prefix, self._client = normalize_prefix(prefix), client
        self._cache_file = cache_file

    def get_field_value(self, field: FieldInfo, field_name: str) -> tuple[Any, str, bool]:
        return None, field_name, False  # The base class requires it, but __call__ does the work.

    def __call__(self) -> dict[str, Any]:
        offer = current_offer.get()
        if not offer or offer.cls is not self.settings_cls:
            document = self._load()
        elif offer.prefix == self._prefix:
            offer.taken, document = True, offer.document
        else:
            raise ConfigError(f"{self.settings_cls.__name__} is loaded from {offer.prefix!r}, but "
                              f"has a ConfmanSource for {self._prefix!r}; use one prefix")
        values = InitSettingsSource(self.settings_cls, document)()  # It applies aliases and case.
        if self.config.get("extra") == "allow":
            return values
        # Settings forbid unknown fields by default, but a new config must not stop an application
        # that does not know it yet.
        known = self._field_names()
        return {name: value for name, value in values.items() if name in known}

    def _field_names(self) -> set[object]:
        names: set[object] = set()
        for name, field in self.settings_cls.model_fields.items():
            alias = field.validation_alias or name
            for choice in getattr(alias, "choices", [alias]):
                names.add(getattr(choice, "path", [choice])[0])
        return names

    def _load(self) -> Document:
        """Validates the configs before they are acknowledged or written to the cache file."""
        def validate(document: Document) -> Document:
            construct_settings(self.settings_cls, self._prefix, document, self.current_state)
            return document

        with contextlib.nullcontext(self._client) if self._client else Client() as client:
            config = client.config(self._prefix, validate, cache_file=self._cache_file)
            config.close()
            return config.value
