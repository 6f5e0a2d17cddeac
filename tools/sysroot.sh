#!/bin/sh
# Unpacks Debian's libraries for another architecture into a folder: sysroot.sh arm64 FOLDER.
# apt gets its own lists and cache there, so the machine's packages stay as they are.
set -eu
architecture=$1
mkdir -p "$2"
root=$(realpath "$2")
libraries=$("$(dirname "$0")/deps.sh" --list build | tr ' ' '\n' | grep -e '-dev$')
[ "$libraries" != "$(cat "$root/libraries" 2>/dev/null)" ] || exit 0

echo "sysroot: unpacking the libraries for $architecture into $2"
state=$(mktemp -d)
trap 'rm -rf "$state"' EXIT
mkdir -p "$state/lists/partial" "$state/archives/partial"
: >"$state/status"
apt() {
    apt-get -qq -o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture" \
        -o "Dir::State=$state" -o "Dir::State::status=$state/status" -o "Dir::Cache=$state" \
        -o "APT::Sandbox::User=$(id -un)" "$@"
}
apt update
# shellcheck disable=SC2086 # a list of names
apt install --download-only --no-install-recommends $libraries
for package in "$state"/archives/*.deb; do
    dpkg-deb -x "$package" "$root"
done
# An absolute link would lead out of the folder.
find "$root" -type l -lname '/*' ! -lname "$root/*" | while read -r link; do
    ln -sfnr "$root$(readlink "$link")" "$link"
done
echo "$libraries" >"$root/libraries"
