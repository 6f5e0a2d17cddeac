# shellcheck shell=sh
# Sourced by check.sh and build.sh. They share these settings so that they share Go's build cache.
export CGO_ENABLED=0 GOWORK=off

# OpenFeature needs Go 1.24. From 1.21 on, the go command downloads that by itself.
can_build_flags() {
    case $(go env GOVERSION) in
    go1.19* | go1.20*)
        echo "sdk/go/flags is left out: it needs Go 1.24, and this is $(go env GOVERSION)" >&2
        return 1
        ;;
    esac
}
