#!/bin/sh
# Runs the linter, the type checker and the unit tests.
set -eu
cd "$(dirname "$0")/../.."
. sdk/python/venv.sh

flake8 --max-line-length 100 sdk/python tests/sdk/drivers/python tests/sdk/bench/python
"$python" -m mypy --strict --cache-dir "$out/mypy" sdk/python/src sdk/python/examples \
    tests/sdk/drivers/python tests/sdk/bench/python
PYTHONPATH=sdk/python/src "$python" -m unittest discover -s sdk/python/tests -p '*_test.py'
