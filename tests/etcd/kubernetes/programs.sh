#!/usr/bin/env bash
# programs.sh [VERSION]: prints a folder with kube-apiserver, kube-controller-manager, kubectl and kubeadm.
# They come from conda-forge. With VERSION, the two servers are built from that release instead.
set -euo pipefail
packaged=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/kubernetes
[ -x "$packaged/bin/kube-apiserver" ] ||
  micromamba create -q -y -p "$packaged" -c conda-forge kubernetes-server=1.34.3 kubernetes-client=1.34.3 >&2
[ -n "${1:-}" ] || { echo "$packaged/bin"; exit; }
built=$("$(dirname "$0")/build.sh" "$1" ./cmd/kube-apiserver ./cmd/kube-controller-manager)
ln -sf "$packaged/bin/kubectl" "$packaged/bin/kubeadm" "$built/bin/"
echo "$built/bin"
