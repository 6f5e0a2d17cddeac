# shellcheck shell=sh
# Sourced by check.sh and build.sh, in the checkout's root. Makes a virtual environment with the
# pinned packages, unless it is there already, and sets $out and $python.
out=${SDK_BUILD:-$PWD/build/sdk}/python
python=$out/venv/bin/python

pip_install() {
    "$python" -m pip install -q --no-compile --no-deps --disable-pip-version-check "$@"
}

if ! cmp -s sdk/python/requirements-dev.txt "$out/venv/requirements.txt"; then
    /usr/bin/python3 -m venv --clear --without-pip "$out/venv"
    # Debian's pip takes twice as long to choose among the many wheels of these packages.
    /usr/bin/python3 -m pip --python "$python" install -q --no-compile pip==26.3.1
    pip_install -r sdk/python/requirements-dev.txt
    cp sdk/python/requirements-dev.txt "$out/venv/requirements.txt"
fi
