# shellcheck shell=sh
# Sourced by the other scripts. It finds or installs the .NET SDK, and fails if it can do neither.
export DOTNET_CLI_TELEMETRY_OPTOUT=1 DOTNET_NOLOGO=1 DOTNET_GENERATE_ASPNET_CERTIFICATE=false
export DOTNET_CLI_WORKLOAD_UPDATE_NOTIFY_DISABLE=1 DOTNET_SKIP_WORKLOAD_INTEGRITY_CHECK=1
export MSBUILDDISABLENODEREUSE=1 DOTNET_LTTNG=0
# Nothing here needs ICU. The tools are short-lived, so optimizing their code would only cost time.
export DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1 DOTNET_TieredPGO=0 DOTNET_gcServer=0
export DOTNET_TC_BackgroundWorkerTimeoutMs=0 DOTNET_TC_CallCountThreshold=2000

# has_sdk FOLDER
has_sdk() {
    [ -x "$1/dotnet" ] && "$1/dotnet" --list-sdks | grep -q '^10\.' &&
        "$1/dotnet" --list-runtimes | grep -q '^Microsoft.AspNetCore.App 10\.'
}

find_dotnet() {
    cache=${XDG_CACHE_HOME:-$HOME/.cache}/confman/dotnet-10
    on_path=$(command -v dotnet) && on_path=$(dirname "$(readlink -f "$on_path")")
    for DOTNET_ROOT in "${DOTNET_ROOT:-}" "$on_path"; do
        if has_sdk "$DOTNET_ROOT"; then return; fi
    done
    DOTNET_ROOT=$cache/lib/dotnet
    mkdir -p "$(dirname "$cache")" || return
    # Several runs may share the cache, and an earlier one may have been interrupted.
    (
        flock 9
        [ -e "$cache/complete" ] && exit
        command -v micromamba >/dev/null && rm -rf "$cache" &&
            micromamba create -q -y -p "$cache" -c conda-forge dotnet-sdk=10 \
                dotnet-aspnetcore=10 >&2 && touch "$cache/complete"
    ) 9>"$cache.lock" && has_sdk "$DOTNET_ROOT"
}

if ! find_dotnet; then
    echo "the .NET 10 SDK is missing: install it and put dotnet on PATH or set DOTNET_ROOT," \
        "or install micromamba, which gets it from conda-forge" >&2
    return 1
fi
export DOTNET_ROOT PATH="$DOTNET_ROOT:$PATH"

# run_dotnet VERB ARGUMENTS...: builds in one process, and leaves no server running.
run_dotnet() {
    dotnet "$@" -c Release --disable-build-servers -m:1 -v:quiet -tl:off
}
