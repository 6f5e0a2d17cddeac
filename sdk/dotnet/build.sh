#!/bin/sh
# Packs the library, and builds driver, example and flags_example against that package, in
# build/sdk/dotnet (or $SDK_BUILD/dotnet). Arguments NAME=FILE.cs build other programs instead.
set -eu
sdk=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=sdk/dotnet/env.sh
. "$sdk/env.sh"
out=${SDK_BUILD:-$sdk/../../build/sdk}/dotnet
mkdir -p "$out"
out=$(cd "$out" && pwd)
[ $# -gt 0 ] || set -- "driver=$sdk/../../tests/sdk/drivers/dotnet/Driver.cs" \
    "example=$sdk/examples/Example.cs" "flags_example=$sdk/examples/FlagsExample.cs"

# NuGet would otherwise keep an earlier package of the same version.
rm -rf "$out/feed" "$out/packages" "$out/programs"
run_dotnet pack "$sdk/src" --artifacts-path "$out/artifacts" -o "$out/feed"

mkdir "$out/programs"
cp "$sdk/Directory.Build.props" "$out/programs"
projects=
for program; do
    name=${program%%=*}
    mkdir "$out/programs/$name"
    cp "${program#*=}" "$out/programs/$name"
    cat >"$out/programs/$name/$name.csproj" <<END
<Project Sdk="Microsoft.NET.Sdk.Worker">
  <PropertyGroup><NoWarn>CA1707</NoWarn></PropertyGroup> <!-- flags_example has an underscore -->
  <ItemGroup><PackageReference Include="Confman" Version="*" /></ItemGroup>
</Project>
END
    projects="$projects<Project Path=\"$name/$name.csproj\" />"
    cat >"$out/$name" <<END
#!/bin/sh
export DOTNET_ROOT="$DOTNET_ROOT" DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1
export DOTNET_EnableDiagnostics=0 DOTNET_hostBuilder__reloadConfigOnChange=false
exec "\$DOTNET_ROOT/dotnet" "$out/bin/bin/$name/release/$name.dll" "\$@"
END
    chmod +x "$out/$name"
done
echo "<Solution>$projects</Solution>" >"$out/programs/programs.slnx"
run_dotnet build "$out/programs/programs.slnx" --artifacts-path "$out/bin" --source "$out/feed" \
    --packages "$out/packages"
