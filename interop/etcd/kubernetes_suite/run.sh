#!/usr/bin/env bash
# run.sh BINARY VERSION storage|integration: runs tests of a Kubernetes release, such as 1.37.3, with Quorate as etcd.
#   storage      the API server's storage layer and watch cache, with a fresh node for each test
#   integration  a selection of test/integration, on a three-node cluster
# Needs Go. The tests run in a network namespace that has only loopback.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
usage="run.sh BINARY VERSION storage|integration"
QUORATE=$(readlink -f "${1:?$usage}") version=${2:?$usage} kind=${3:?$usage}
export QUORATE

# Each package, and the pattern of the tests to run.
case $kind in
  storage) declare -A tests=(
    [k8s.io/apiserver/pkg/storage/etcd3]=.
    [k8s.io/apiserver/pkg/storage/cacher]=.
    [k8s.io/apiserver/pkg/storage/storagebackend/factory]=.
  ) ;;
  integration) declare -A tests=(
    [./test/integration/etcd]='^Test(CrossGroupStorage|Overlapping.*)$'
    [./test/integration/client]='^Test(AtomicPut|Patch|SingleWatch|DynamicClientWatch)$'
    [./test/integration/apiserver]='^Test(ListResourceVersion0|APIListChunking.*|PatchConflicts|MaxResourceSize)$'
  ) ;;
  *) echo "usage: $usage" >&2; exit 64 ;;
esac

if [ -z "${KUBERNETES_BUILT:-}" ]; then
  built=$("$here/build.sh" "$version" "${!tests[@]}") || exit 1
  KUBERNETES_BUILT=$built exec unshare -rn "$0" "$@"
fi
cd "$KUBERNETES_BUILT" && ip link set lo up || exit 1

if [ "$kind" = integration ]; then
  # The API server takes its advertised address from the default route. This one leads nowhere.
  ip address add 192.0.2.1/24 dev lo && ip route add default via 192.0.2.1 dev lo || exit 1
  store=$(mktemp -d)
  "$QUORATE" up --dir "$store/data" >"$store/up.txt" 2>&1 &
  up=$!
  trap 'kill -INT "$up"; wait "$up"; rm -rf "$store"' EXIT
  for _ in $(seq 300); do grep -q 'nodes serve' "$store/up.txt" && break; sleep 0.1; done
  export KUBE_INTEGRATION_ETCD_URL=http://127.0.0.1:2379
fi

count() { grep -acE "^ *--- $1" "$output"; }
failed=0
for package in "${!tests[@]}"; do
  name=${package##*/}
  program=$PWD/bin/$name.test output=$PWD/$name.txt
  # Without a PATH, the tests cannot fall back to an installed etcd.
  env -C "${package#k8s.io/}" PATH= "$program" -test.v -test.timeout 40m -test.run "${tests[$package]}" >"$output" 2>&1 ||
    failed=1
  [ "$(count PASS)" -gt 0 ] || failed=1
  grep -aE '^ *--- FAIL|^panic:' "$output"
  echo "$name: $(count PASS) passed, $(count FAIL) failed, $(count SKIP) skipped; the output is in $output"
done
exit "$failed"
