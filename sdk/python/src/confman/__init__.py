"""Typed, live configs and service discovery from confman.

`confman.settings` has the source for pydantic-settings, and `confman.flags` sets up OpenFeature.
"""
from ._client import AsyncClient, Client
from ._config import Config
from ._errors import (AuthError, CacheError, ConfigError, ConfmanError, RestartNeeded,
                      UnavailableError)
from ._services import Instance, Registration, Service

__all__ = ["AsyncClient", "AuthError", "CacheError", "Client", "Config", "ConfigError",
           "ConfmanError", "Instance", "Registration", "RestartNeeded", "Service",
           "UnavailableError"]
