#!/bin/sh
# Installs the Debian packages that are missing, and nothing else:
# deps.sh [--list] build|run|test|check|conformance|bench|soak|site|format|deb|arm64.
# --list only names them. --check installs nothing: it names what is missing, and how to get it.
#   build   what it takes to build and run       test    that, and what `make test` uses
#   check   test, site, linters, Chromium, the SDKs' toolchains, and servers such as PostgreSQL
#   conformance   check, the clients whose own suites are run, and promtool
#   bench   check, wrk, h2load                   deb     build, and what makes packages
#   soak    check, Patroni and spin
#   format  clang-format alone                   run     build, and the README's curl and etcdctl
#   arm64   test, the cross compiler and qemu    site    MkDocs and its theme
# Silent and quick when all is there. Says what it does; uses sudo when it is not run by root.
set -eu

build="gcc make python3 libc6-dev libnghttp2-dev libssl-dev libjansson-dev libwslay-dev libyaml-dev
       libpq-dev libmariadb-dev librdkafka-dev libp11-kit-dev
       libexpat1-dev zlib1g-dev libzstd-dev libxxhash-dev libcrypt-dev libpcre2-dev
       libcurl4-openssl-dev libmaxminddb-dev libjs-codemirror libjs-chart.js libjs-marked
       libjs-lunr"
site="mkdocs mkdocs-material libjs-lunr"
test="protobuf-compiler curl openssl ca-certificates iproute2 etcd-server etcd-client
      python3-pytest python3-pytest-xdist python3-pytest-timeout
      python3-etcd3 python3-grpcio python3-protobuf python3-websockets python3-aiohttp
      python3-cryptography python3-jwt python3-hvac python3-yaml python3-consul python3-dnspython
      python3-psycopg2 python3-redis python3-confluent-kafka python3-botocore libfaketime lego"
check="clang-14 libclang-rt-14-dev clang-tidy-14 pmccabe shellcheck flake8 mypy eslint
       node-typescript postgresql-15 redis-server softhsm2 unbound dnsmasq-base haproxy nginx-light
       dnsperf chromium-headless-shell fonts-dejavu-core fonts-inter g++ pkg-config
       protobuf-compiler-grpc python3-pip python3-venv maven openjdk-17-jdk-headless $site"
suites="json-schema-test-suite python3-etcd3gw python3-tooz python3-oslotest python3-testtools
        python3-fixtures python3-ddt patroni prometheus pngquant gdnsd bird2
        libmaxmind-db-writer-perl musl-tools mariadb-server-core mariadb-client-core
        systemd systemd-container libnss-systemd build-essential debhelper dpkg-dev certbot caddy"

list=
[ "${1:-}" != --list ] || { list=1 && shift; }
dry=
[ "${1:-}" != --check ] || { dry=1 && shift; }
case "${1:-}" in
build) want="$build" ;;
run) want="$build curl etcd-client" ;;
test) want="$build $test" ;;
check) want="$build $test $check" ;;
conformance) want="$build $test $check $suites" ;;
bench) want="$build $test $check wrk nghttp2-client" ;;
soak) want="$build $test $check patroni spin" ;;
site) want="$site" ;;
format) want="clang-format-14" ;;
deb) want="$build build-essential debhelper dpkg-dev" ;;
arm64) want="$build $test gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user" ;;
*) echo "usage: tools/deps.sh build|run|test|check|conformance|bench|soak|site|format|deb|arm64" >&2
    exit 2 ;;
esac

if [ -n "$list" ]; then
    echo $want
    exit 0
fi

# Any Node.js and Go will do for the clients' tests; Debian's are taken only when there are none.
case "$1" in
check | conformance | bench | soak | cover)
    command -v node >/dev/null || want="$want nodejs"
    command -v npm >/dev/null || want="$want npm"
    command -v go >/dev/null || want="$want golang-go"
    ;;
esac

if ! command -v dpkg-query >/dev/null; then
    echo "deps: this is not Debian; have the equivalents of these yourself:" $want
    exit 0
fi

have=" $(dpkg-query -W -f='${db:Status-Status}/${Package} ' $want 2>/dev/null || true)"
missing=""
for p in $want; do
    case "$have" in *" installed/$p "*) ;; *) missing="$missing $p" ;; esac
done
[ -n "$missing" ] || exit 0
if [ -n "$dry" ]; then
    echo "deps: these Debian packages are missing:$missing" >&2
    echo "deps: install them with  tools/deps.sh $1  (make run does it too)" >&2
    exit 1
fi

as_root() {
    if [ "$(id -u)" = 0 ]; then
        "$@"
    elif command -v sudo >/dev/null; then
        sudo "$@"
    else
        echo "deps: these packages are missing and there is no sudo; as root, run:" >&2
        echo "  apt-get install$missing" >&2
        exit 1
    fi
}

# The tests start their own servers; Debian's packages would also start them as services, on ports
# that may be wanted. Only when it is us who bring a package is its service held back.
services=""
for p in $missing; do
    case "$p" in
    etcd-server) services="$services etcd" ;;
    postgresql-15) services="$services postgresql" ;;
    unbound | haproxy | caddy | redis-server) services="$services $p" ;;
    nginx-light) services="$services nginx" ;;
    esac
done
services_hold() {
    [ ! -d /run/systemd/system ] || as_root systemctl mask --runtime --quiet $services
}
services_release() {
    for s in $services; do
        if [ -d /run/systemd/system ]; then
            as_root systemctl unmask --runtime --quiet "$s"
            as_root systemctl disable --quiet "$s" || true
        elif [ -x "/etc/init.d/$s" ]; then
            as_root "/etc/init.d/$s" stop >/dev/null 2>&1 || true
            as_root update-rc.d "$s" disable >/dev/null 2>&1 || true
        fi
    done
    echo "deps: installed for the tests only, their services left stopped and disabled:$services"
}

echo "deps: installing$missing"
export DEBIAN_FRONTEND=noninteractive
[ -z "$services" ] || services_hold
install() {
    as_root apt-get install -y -qq --no-install-recommends -o Dpkg::Use-Pty=0 $missing >"$log" 2>&1
}
log=$(mktemp)
if ! install; then
    echo "deps: refreshing apt's lists and trying again"
    if ! as_root apt-get update -qq >"$log" 2>&1 || ! install; then
        tail -15 "$log" >&2
        echo "deps: apt could not install the packages; see above, then run tools/deps.sh $1" >&2
        rm -f "$log"
        exit 1
    fi
fi
rm -f "$log"
[ -z "$services" ] || services_release
