#!/bin/sh
# Installs the package into a virtual environment, and leaves the programs that tests/sdk runs.
set -eu
cd "$(dirname "$0")/../.."
. sdk/python/venv.sh

pip_install --no-build-isolation --force-reinstall ./sdk/python
for source in tests/sdk/drivers/python/*driver.py sdk/python/examples/*.py; do
    program=$out/$(basename "$source" .py)
    cp "$source" "$program.py"
    printf '#!/bin/sh\nexec "%s" "%s"\n' "$python" "$program.py" >"$program"
    chmod +x "$program"
done
