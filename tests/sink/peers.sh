#!/bin/sh
# Installs what the long tests of sinks, references, imports and Kubernetes need and Debian lacks:
# Kafka and Spring Cloud Config by Maven, Vault, Consul, CoreDNS and Kubernetes from conda-forge,
# and a verifier of Standard Webhooks by pip.
# They go into CONFMAN_PEERS, by default build/peers. Quick when everything is there.
set -eu
cd "$(dirname "$0")/../.."
to="${CONFMAN_PEERS:-$PWD/build/peers}"
mkdir -p "$to"
[ -f "$to/kafka/kafka_2.13-4.4.0.jar" ] ||
    mvn -q -B -f tests/sink/pom.xml dependency:copy-dependencies -DoutputDirectory="$to/kafka"
[ -d "$to/config" ] || mvn -q -B -f tests/sink/spring/pom.xml dependency:copy-dependencies \
    -DoutputDirectory="$to/config"
for one in vault=2.0.1 consul=1.7.3 coredns=1.8.4; do
    name="${one%=*}"
    [ -x "$to/$name/bin/$name" ] || micromamba create -y -q -p "$to/$name" -c conda-forge "$one"
done
[ -x "$to/kubernetes/bin/kube-apiserver" ] ||
    micromamba create -y -q -p "$to/kubernetes" -c conda-forge kubernetes-server=1.34
[ -x "$to/kubernetes/bin/helm" ] ||
    micromamba install -y -q -p "$to/kubernetes" -c conda-forge kubernetes-helm docker-compose
[ -d "$to/webhooks/standardwebhooks" ] ||
    pip install -q --no-deps --target "$to/webhooks" standardwebhooks==1.0.0
