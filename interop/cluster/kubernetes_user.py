"""Runs a Kubernetes API server on three hosts that `init` and `join` have set up, with nothing but a user's folder.

    kubernetes_user.py --quorate target/release/quorate FOLDER    FOLDER has apiserver.sh
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

from enrol import ADMIN, BINARY, Hosts, Record, namespaces, three_commands

PROGRAMS = Path(__file__).resolve().parents[1] / "etcd/kubernetes_suite/programs.sh"
SCRIPT = """
. /run/kubernetes/env
export FLAGS="--etcd-cafile=$ETCDCTL_CACERT --etcd-certfile=$ETCDCTL_CERT --etcd-keyfile=$ETCDCTL_KEY --etcd-compaction-interval=1s"
trap '"$1/apiserver.sh" stop /run/api' EXIT
"$1/apiserver.sh" start /run/api "$ETCDCTL_ENDPOINTS" 6443
kubectl() { "$BIN/kubectl" --kubeconfig /run/api/kubeconfig --cache-dir /run/api "$@"; }
kubectl create configmap greeting --from-literal=text=hello
kubectl wait configmap/greeting --for=jsonpath='{.data.text}'=hello
until etcdctl get none --rev 2 2>&1 | grep compacted; do sleep 0.5; done
"""


def the_api_server_stores_and_compacts(hosts, folder):
    hosts.ask("--cluster", ADMIN, "user", "add", "kubernetes", "--grant", "etcd", "--to", "/run/kubernetes")
    with hosts.at(4):
        subprocess.run(["bash", "-ec", SCRIPT, "bash", folder], check=True, timeout=300)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=os.path.abspath)
    parser.add_argument("folder", type=os.path.abspath)
    args, record = parser.parse_args(), Record()
    os.environ["BIN"] = subprocess.check_output([PROGRAMS], text=True).strip()
    namespaces.enter()
    os.symlink(args.quorate, BINARY)
    hosts = Hosts()
    record.case("three commands", three_commands, hosts)
    record.case("the API server stores and compacts", the_api_server_stores_and_compacts, hosts, args.folder)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
