"""Checks that are generated over all routes and verbs, so that a new one cannot miss them."""
