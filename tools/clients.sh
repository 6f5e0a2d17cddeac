#!/bin/sh
# Installs programs that use Consul's, Vault's or Eureka's API, S3 and database servers, gbstats and
# validators of chat messages, for `make conformance`: into build/clients, from conda-forge, by Go
# and by pip. Silent and quick when all is there.
# What cannot be installed here is named, and its tests are left out.
# `clients.sh bench` installs only the peers of `make bench`: Vault, Valkey and the newest etcd.
set -eu
cd "$(dirname "$0")/.."
to="$PWD/build/clients"
mkdir -p "$to/bin"

conda() { # NAME VERSION
    [ -x "$to/$1-$2/bin/$1" ] || {
        if ! command -v micromamba >/dev/null; then
            echo "clients: no $1, for there is no micromamba"
            return
        fi
        echo "clients: installing $1 $2"
        micromamba create -y -q -p "$to/$1-$2" -c conda-forge "$1=$2" >"$to/log" 2>&1 ||
            { tail -5 "$to/log"; echo "clients: no $1"; return; }
    }
    ln -sf "$to/$1-$2/bin/$1" "$to/bin/$1"
}

etcd() { # VERSION
    [ ! -x "$to/etcd-$1/etcd" ] || return 0
    echo "clients: building etcd $1"
    mkdir -p "$to/etcd-$1"
    # conda-forge has only 3.4, and `go install` refuses the replacements in etcd's go.mod.
    if (cd "$to/etcd-$1" && echo "module peer" >go.mod && go get "go.etcd.io/etcd/server/v3@v$1" &&
        go build -o etcd go.etcd.io/etcd/server/v3) >"$to/log" 2>&1; then
        ln -sf "$to/etcd-$1/etcd" "$to/bin/etcd"
    else
        tail -5 "$to/log"
        echo "clients: no etcd $1"
    fi
}

conda vault 2.0.1
if [ "${1:-}" = bench ]; then
    conda valkey-server 9.1.0
    etcd 3.7.5
    exit 0
fi
conda traefik 3.7.1
conda prometheus 2.34.0
conda nomad 1.11.3
if [ ! -d "$to/opentofu/plugins/registry.terraform.io/hashicorp/consul" ]; then
    echo "clients: installing OpenTofu and Terraform's providers for Vault and Consul"
    rm -rf "$to/opentofu"
    if ! command -v micromamba >/dev/null ||
        ! micromamba create -y -q -p "$to/opentofu" -c conda-forge opentofu=1.11.5 \
            terraform-provider-vault=5.9.0 terraform-provider-consul=2.23.0 >"$to/log" 2>&1; then
        echo "clients: no OpenTofu"
    fi
fi
if [ ! -d "$to/ansible/ansible_collections" ]; then
    echo "clients: installing Ansible"
    # For the interpreter of tests/py, since some of the packages are compiled.
    if ! command -v pip >/dev/null ||
        ! pip --python /usr/bin/python3 install -q --no-compile --target "$to/ansible" \
            ansible==12.0.0 hvac==2.4.0 py-consul==1.8.0 >"$to/log" 2>&1; then
        echo "clients: no Ansible"
    fi
fi
if [ ! -x "$to/minio/bin/minio" ]; then
    echo "clients: installing MinIO"
    if ! command -v micromamba >/dev/null ||
        ! micromamba create -y -q -p "$to/minio" -c conda-forge minio-server >"$to/log" 2>&1; then
        echo "clients: no MinIO"
    fi
fi
database() { # FOLDER PACKAGE...
    folder=$1
    shift
    [ ! -d "$to/$folder/bin" ] || return 0
    echo "clients: installing $*"
    if ! command -v micromamba >/dev/null ||
        ! micromamba create -y -q -p "$to/$folder" -c conda-forge "$@" >"$to/log" 2>&1; then
        echo "clients: no $folder"
    fi
}
database postgresql17 postgresql=17
database mysql mysql-server=9.6 mysql-client=9.6
if [ ! -d "$to/mariadb" ]; then
    # Installing this package would start a service, and only its plugins are needed.
    echo "clients: unpacking MariaDB's plugins"
    (cd "$to" && apt-get download mariadb-server && dpkg -x mariadb-server_*.deb mariadb &&
        rm mariadb-server_*.deb) >"$to/log" 2>&1 || echo "clients: no plugins for MariaDB"
fi
if [ ! -e "$to/libcurl/lib/libcurl.so.4" ]; then
    echo "clients: installing the libcurl of Debian 13"
    if ! command -v micromamba >/dev/null ||
        ! micromamba create -y -q -p "$to/libcurl" -c conda-forge libcurl=8.14 >"$to/log" 2>&1; then
        echo "clients: no libcurl 8.14"
    fi
fi
if [ ! -d "$to/moto/moto" ]; then
    echo "clients: installing moto"
    if ! command -v pip >/dev/null ||
        ! pip --python /usr/bin/python3 install -q --no-compile --target "$to/moto" \
            'moto[s3]==5.2.7' flask flask-cors >"$to/log" 2>&1; then
        echo "clients: no moto"
    fi
fi
if [ ! -x "$to/bin/consul-template" ]; then
    echo "clients: building consul-template"
    what=github.com/hashicorp/consul-template@v0.41.1
    if ! command -v go >/dev/null || ! GOBIN="$to/bin" go install "$what" >"$to/log" 2>&1; then
        echo "clients: no consul-template"
    fi
fi
if [ ! -x "$to/bin/viper" ] || [ -n "$(find tests/consul/viper -newer "$to/bin/viper")" ]; then
    echo "clients: building a program that uses viper"
    if ! command -v go >/dev/null ||
        ! go build -C tests/consul/viper -o "$to/bin/viper" . >"$to/log" 2>&1; then
        echo "clients: no viper"
    fi
fi
if [ ! -x "$to/bin/cert-manager" ] ||
    [ -n "$(find tests/vault/cert_manager -newer "$to/bin/cert-manager")" ]; then
    echo "clients: building a program that uses cert-manager's Vault client"
    if ! command -v go >/dev/null ||
        ! go build -C tests/vault/cert_manager -o "$to/bin/cert-manager" . >"$to/log" 2>&1; then
        echo "clients: no cert-manager"
    fi
fi
if [ ! -d "$to/python/py_eureka_client" ]; then
    echo "clients: installing py-eureka-client"
    if ! command -v pip >/dev/null ||
        ! pip install -q --target "$to/python" py-eureka-client==0.13.3 >"$to/log" 2>&1; then
        echo "clients: no py-eureka-client"
    fi
fi
if [ ! -d "$to/hvac-2.4.0/needs" ]; then
    echo "clients: fetching hvac's source, for its tests"
    if ! { pip download -q --no-deps --no-binary hvac -d "$to" hvac==2.4.0 &&
        tar -xzf "$to/hvac-2.4.0.tar.gz" -C "$to" &&
        pip install -q --target "$to/hvac-2.4.0/needs" parameterized pyhcl packaging pytest
    } >"$to/log" 2>&1; then
        echo "clients: no hvac source"
    fi
fi
if [ ! -d "$to/gbstats/gbstats" ]; then
    echo "clients: installing gbstats"
    if ! command -v pip >/dev/null ||
        ! pip --python /usr/bin/python3 install -q --no-compile --target "$to/gbstats" \
            gbstats==0.8.0 >"$to/log" 2>&1; then
        echo "clients: no gbstats"
    fi
fi
if [ ! -d "$to/messages/blockkit" ]; then
    echo "clients: installing the validators of notifications"
    if ! command -v pip >/dev/null ||
        ! pip --python /usr/bin/python3 install -q --no-compile --target "$to/messages" \
            blockkit==2.1.3 aiosmtpd==1.4.6 standardwebhooks==1.4.2 google-apps-chat==0.10.7 \
            >"$to/log" 2>&1; then
        echo "clients: no validators of notifications"
    fi
fi
