"""Importing this package fills the table of operations."""
from model.operations import (access, bindings, certificates, configs, directories, emergencies,
                              flag_environments, flag_writes, flags, large, locks, metrics,
                              previews, public, restore, reviews, secret_drafts, secrets, segments,
                              settings, shares, targets, waiting)

__all__ = ["access", "bindings", "certificates", "configs", "directories", "emergencies",
           "flag_environments", "flag_writes", "flags", "large", "locks", "metrics", "previews",
           "public", "restore", "reviews", "secret_drafts", "secrets", "segments", "settings",
           "shares", "targets", "waiting"]
