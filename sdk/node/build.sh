#!/bin/sh
# Installs the SDK into an application, and leaves the drivers and the examples in
# build/sdk/node (or $SDK_BUILD/node).
set -eu
sdk=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=sdk/node/test/install.sh
. "$sdk/test/install.sh"

# executable NAME SOURCE
executable() {
    cp "$2" "$1.mjs"
    printf '#!/bin/sh\nexec node "%s" "$@"\n' "$PWD/$1.mjs" >"$1"
    chmod +x "$1"
}
executable driver "$sdk/../../tests/sdk/drivers/node/driver.mjs"
executable provider_driver "$sdk/../../tests/sdk/drivers/node/provider_driver.mjs"
executable example "$sdk/examples/example.mjs"
executable flags_example "$sdk/examples/flags.mjs"
