#!/bin/sh
# Compares the SDK that sdk/python/build.sh has installed with Unleash's. ../run.py starts it.
set -eu
out=$SDK_BUILD/python
python=$out/venv/bin/python

if [ ! -d "$out/unleash" ]; then
    "$python" -m pip install -q --disable-pip-version-check --target "$out/unleash" \
        UnleashClient==6.9.1 >&2
fi
PYTHONPATH=$out/unleash exec "$python" "$(dirname "$0")/bench.py"
