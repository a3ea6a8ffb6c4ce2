#!/usr/bin/env bash
# kazoo_suite.sh RUNNER BINARY [pytest arguments]: kazoo's own test-suite, by RUNNER (rivals/kazoo-suite/run.sh), against three
# nodes as interop/zookeeper/kazoo.toml makes them; servers are killed and started, TLS, SASL, reconfig and read-only mode included.
# The last line says how many passed, failed and were skipped; more skips than SKIPS_MAX (4, as with ZooKeeper 3.8) fail too.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
if [ -z "${CLUSTER_HOSTS:-}" ]; then
  runner=$(readlink -f "$1") binary=$2; shift 2
  exec "${PYTHON:-python3}" "$here/../harness/with_cluster.py" --quorate "$binary" --config "$here/kazoo.toml" -- "$0" "$runner" "$@"
fi
runner=$1; shift
export QUORATE_TLS_DIR=$here/../harness/tls QUORATE_TLS_HOSTS=$CLUSTER_TLS_HOSTS QUORATE_SASL=1 QUORATE_READONLY=1
export QUORATE_STOP=$CLUSTER_STOP QUORATE_START=$CLUSTER_START
export PYTEST_ADDOPTS="-o pythonpath=$here/kazoo_plugins -p delayed_sasl"
said=$("$runner" "$CLUSTER_HOSTS" "$@"); status=$?
echo "$said"
skipped=$(sed -n 's/.*skipped=\([0-9]*\).*/\1/p' <<<"$said" | tail -1)
[ "${skipped:-99}" -le "${SKIPS_MAX:-4}" ] || { echo "more than ${SKIPS_MAX:-4} tests were skipped"; exit 1; }
exit $status
