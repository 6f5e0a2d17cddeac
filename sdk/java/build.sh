#!/bin/sh
# Builds and tests the jars, and leaves the drivers and the examples as executables
# in ${SDK_BUILD:-build/sdk}/java. Maven runs only if a source has changed.
set -eu
cd "$(dirname "$0")"
root=$(cd ../.. && pwd)
out=${SDK_BUILD:-$root/build/sdk}/java
short_lived="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xshare:auto"

sources=$(find . "$root/tests/sdk/drivers/java" -type f ! -name README.md -exec cksum {} + |
    sort | cksum)
[ "$sources" != "$(cat "$out/sources" 2>/dev/null)" ] || exit 0
rm -rf "$out"
# A test fills the common pool, which CompletableFuture does not use with fewer than two threads.
MAVEN_OPTS="$short_lived -Djava.util.concurrent.ForkJoinPool.common.parallelism=2 ${MAVEN_OPTS:-}" \
    mvn -B -q -Pdrivers -Dconfman.output="$out" package

# The manifest of the drivers' jar lists the dependencies, so the libraries' own jars come first.
path=
for module in client openfeature spring-boot-starter drivers; do
    path="$path${path:+:}$(echo "$out/confman-$module"/*.jar)"
done

# executable NAME CLASS
executable() {
    printf '#!/bin/sh\nexec java %s -cp "%s" %s "$@"\n' "$short_lived" "$path" "$2" >"$out/$1"
    chmod +x "$out/$1"
}
executable driver Driver
executable provider_driver ProviderDriver
executable example Example
executable flags_example FlagsExample
executable spring_driver SpringDriver
echo "$sources" >"$out/sources"
