# shellcheck shell=sh
# Sourced by check.sh and build.sh, with $sdk set. It makes $out an application that has installed
# the SDK from its path, and enters it.
out=${SDK_BUILD:-${sdk:?}/../../build/sdk}/node
mkdir -p "$out"
cd "$out" || exit 1
cp "${sdk:?}/test/package.json" "$sdk/test/package-lock.json" .
rm -rf node_modules/confman-sdk
npm install --loglevel error --no-audit --no-fund --no-save --prefer-offline --ignore-scripts \
    --install-links "$sdk"
