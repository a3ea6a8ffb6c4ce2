#!/usr/bin/env bash
# kubernetes.sh FOLDER BINARY [KILLS]: runs a Kubernetes API server and its controllers on three Quorate nodes.
# After the feature checks it kills the store's leader under load. No acknowledged object may be lost, no watch may miss
# an event, and the API server and the controllers must keep running.
#   FOLDER   has apiserver.sh, features.sh, kill.py and kill-leader.sh
#   VERSION  a Kubernetes release to build, such as 1.37.3; the default is conda-forge's package
#   BIN      or a folder with kube-apiserver, kube-controller-manager, kubectl and kubeadm
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
suite=$(readlink -f "${1:?FOLDER}") binary=$(readlink -f "${2:?BINARY}") kills=${3:-3}
[ -n "${BIN:-}" ] || BIN=$("$here/kubernetes_suite/programs.sh" "${VERSION:-}") || exit 1
export BIN
# Finds free ports for five nodes. The API server and the controllers use the spare ones.
offset=$(cd "$here/../harness" && python3 -c 'import cluster; print(cluster.free_offset(5))') || exit 1
work=$(mktemp -d) port=$((8083 + offset))

"$binary" up --nodes 3 --dir "$work/store" --port-offset "$offset" >"$work/up.txt" 2>&1 &
up=$!
finish() {
  "$suite/apiserver.sh" stop "$work/api"
  kill -INT "$up" 2>/dev/null && wait "$up"
  rm -rf "$work"
}
trap finish EXIT
for _ in $(seq 300); do grep -q 'nodes serve' "$work/up.txt" && break; sleep 0.1; done
grep -q 'nodes serve' "$work/up.txt" || { cat "$work/up.txt"; exit 1; }

servers=$(printf 'http://127.0.0.1:%s,' $((2379 + offset)) $((2380 + offset)) $((2381 + offset)))
MANAGER=yes "$suite/apiserver.sh" start "$work/api" "${servers%,}" "$port" || exit 1
failed=0
kubectl() { "$BIN/kubectl" --kubeconfig "$work/api/kubeconfig" "$@"; }
kubectl version
"$suite/features.sh" "$work/api" "${OBJECTS:-3000}" || failed=1

# The controllers must create the manifest's pods. There is no kubelet to run them.
pods() { kubectl get pods -l app=quorate -o name | wc -l; }
kubectl apply --validate=strict -f "$here/../../packaging/kubernetes/quorate.yaml" || failed=1
for _ in $(seq 100); do [ "$(pods)" = 3 ] && break; sleep 0.2; done
[ "$(pods)" = 3 ] || { echo "the StatefulSet has $(pods) pods"; failed=1; }
kubectl delete -f "$here/../../packaging/kubernetes/quorate.yaml" >/dev/null
# The kubeadm configuration in the documentation must be valid.
sed -n '/^```yaml$/,/^```$/{/^```/d;p}' "$here/../../docs/recipes/kubernetes.md" >"$work/kubeadm.yaml"
"$BIN/kubeadm" config validate --config "$work/kubeadm.yaml" || failed=1

for _ in $(seq "$kills"); do
  python3 "$suite/kill.py" "$work/api" "'$suite/kill-leader.sh' '$binary' '$work/store'" | tee "$work/kill.txt" || failed=1
  grep -q '^killed n' "$work/kill.txt" || { echo "no leader was killed"; failed=1; }
done
for name in apiserver manager; do
  kill -0 "$(cat "$work/api/$name.pid")" || { echo "$name exited"; failed=1; }
done
exit "$failed"
