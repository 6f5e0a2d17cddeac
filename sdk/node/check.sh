#!/bin/sh
# Runs eslint, tsc and the unit tests on a copy in build/sdk/node (or $SDK_BUILD/node).
set -eu
sdk=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=sdk/node/test/install.sh
. "$sdk/test/install.sh"
rm -rf source
cp -R "$sdk" source
cp "$sdk/../../tests/sdk/drivers/node/driver.mjs" source/test/
cd source

NODE_PATH=/usr/share/nodejs eslint -f unix --no-eslintrc -c test/eslint.json --ext .js,.mjs .
tsc --noEmit --allowJs --checkJs --strict --skipLibCheck --target es2022 --module node16 \
    --types node lib/*.js examples/*.mjs test/types.mts
node --no-warnings --test test/*.test.js
