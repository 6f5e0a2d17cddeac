#!/bin/sh
# Prints the commit that this tree was made from. In a tarball, git archive has filled it in.
cd "$(dirname "$0")/.." || exit 1
# shellcheck disable=SC2016
archived='$Format:%h$'
case ${CONFMAN_COMMIT:=$archived} in
*%*) { [ -e .git ] && git describe --always --dirty --exclude '*' 2>/dev/null; } || echo unknown ;;
*) echo "$CONFMAN_COMMIT" ;;
esac
