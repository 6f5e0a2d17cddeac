"""The table of all steps of all stages of tests, and its runner. See __main__.py."""
