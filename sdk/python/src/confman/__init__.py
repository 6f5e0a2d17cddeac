"""Typed, live configs, feature flags and service discovery from confman.

`confman.settings` has the source for pydantic-settings, `confman.flags` sets up OpenFeature, and
`confman.testing` has a server in memory for unit tests.
"""
from ._changes import Delete, Entry, Put
from ._client import AsyncClient, Client
from ._config import Config
from ._errors import (AuthError, CacheError, ConfigError, ConflictError, ConfmanError,
                      OutcomeUnknownError, RestartNeeded, UnavailableError)
from ._evaluation import Evaluation
from ._flags import AsyncFlags, Flags
from ._services import Instance, Registration, Service

__all__ = ["AsyncClient", "AsyncFlags", "AuthError", "CacheError", "Client", "Config",
           "ConfigError", "ConflictError", "ConfmanError", "Delete", "Entry", "Evaluation", "Flags",
           "Instance", "OutcomeUnknownError", "Put", "Registration", "RestartNeeded", "Service",
           "UnavailableError"]
