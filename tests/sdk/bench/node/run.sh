#!/bin/sh
# Installs this SDK and Unleash's in $SDK_BUILD/node-bench, and compares them. See ../run.py.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "${SDK_BUILD:?}/node-bench"
cd "$SDK_BUILD/node-bench"
echo '{"private": true}' >package.json
rm -rf node_modules/confman-sdk
npm install --loglevel error --no-audit --no-fund --no-save --prefer-offline --ignore-scripts \
    --install-links "$here/../../../../sdk/node" unleash-client@6.12.2 >&2
cp "$here/bench.mjs" .
exec node bench.mjs
