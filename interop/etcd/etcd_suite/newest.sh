#!/usr/bin/env bash
# newest.sh BINARY [PATTERN]: the newest etcd's own end-to-end tests of its clients, from the Go module registry, with its own etcdctl, against
# our binary in etcd's place. Without the binary (newest.sh --reference [PATTERN]) against that etcd itself, for the bar.
#
# From its package `common` all of them, from `e2e` those of etcdctl and of JSON over HTTP, and what else a client can see. They start and
# stop their own members on ports from 20000 on, so two runs must not overlap; ETCD_SUITE_DIR keeps what was built.
set -uo pipefail
here=$(cd "$(dirname "$0")" && pwd)
binary=${1:?newest.sh BINARY|--reference [PATTERN]} wanted=${2:-}
common=${wanted:-.} e2e=${wanted:-'^Test(CtlV3|Curl|Auth|LeaseRevoke|WatchWith|StartWatcher|Resume|DeleteEvent|RemoveNonExisting|TxnRange|GracefulShutdown)'}
version=v3.7.3
work=${ETCD_SUITE_DIR:-${TMPDIR:-/tmp}/quorate-etcd-newest-suite}
known=$here/known-newest.txt
mkdir -p "$work/bin" "$work/build"

tools=$("$here/../../../.ci/setup-clients" etcd-newest)/etcd-newest
[ -x "$tools/etcdctl" ] || { echo "the newest etcdctl cannot be built here"; exit 1; }
if [ ! -x "$work/e2e.test" ]; then
  (cd "$work/build" && { [ -f go.mod ] || go mod init local/suite; } && go get "go.etcd.io/etcd/tests/v3@$version" &&
    go test -mod=mod -c -tags e2e -o "$work/common.test" go.etcd.io/etcd/tests/v3/common &&
    go test -mod=mod -c -tags e2e -o "$work/e2e.test" go.etcd.io/etcd/tests/v3/e2e) >"$work/build.txt" 2>&1 || { tail -5 "$work/build.txt"; exit 1; }
fi
sources=$(cd "$work/build" && go list -mod=mod -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3) || exit 1
ln -sfn "$sources/fixtures" "$work/fixtures"
ln -sf "$tools/etcdctl" "$tools/etcdutl" "$work/bin/"
if [ "$binary" = --reference ]; then
  ln -sf "$tools/etcd" "$work/bin/etcd"
  left_out=
else
  ln -sf "$(readlink -f "$binary")" "$work/bin/quorate"
  ln -sf "$here/etcd" "$work/bin/etcd"
  # Those would wait for long: a line of the file that begins with "!".
  left_out=$(sed -n 's/^!\(Test[^ ]*\).*/\1/p' "$known")
fi

# run PACKAGE PATTERN: its tests are where they find the certificates. Each has a process of its own, for what one leaves behind makes the
# others skip themselves.
run() {
  mkdir -p "$work/$1" && cd "$work/$1" || exit 1
  local name
  for name in $("$work/$1.test" -test.list "$2" | grep '^Test' | grep -vxF "${left_out:-none}"); do
    E2E_TEST_MINIMAL=true "$work/$1.test" -bin-dir "$work/bin" -test.timeout 5m -test.run "^$name\$" -test.v >"$work/one.txt" 2>&1
    # One that hangs does not say how it ended.
    grep -aq "^--- [A-Z]*: $name " "$work/one.txt" || echo "--- FAIL: $name (no end)" >>"$work/one.txt"
    cat "$work/one.txt"
    # A client that tries for ever outlives its test.
    pgrep -f "^$work/bin/" | xargs -r kill -9
  done
}
{ run common "$common"; run e2e "$e2e"; } >"$work/output.txt" 2>&1
outcomes() { grep -a "^--- $1" "$work/output.txt" | awk '{print $3}' | sort -u; }
outcomes FAIL >"$work/failed.txt"
reasons=$(sed -n 's/^\(Test[^ ]*\).*/\1/p' "$known" | sort)
unexpected=$(comm -23 "$work/failed.txt" <(echo "$reasons"))
passed=$(outcomes PASS | wc -l)
for name in $unexpected; do echo "FAILED $name"; done
echo "$passed passed, $(wc -l <"$work/failed.txt") failed, of which known: $(comm -12 "$work/failed.txt" <(echo "$reasons") | wc -l), $(outcomes SKIP | wc -l) skipped themselves, $(wc -w <<<"$left_out") left out; the output is in $work/output.txt"
[ "$passed" -gt 0 ] && [ -z "$unexpected" ]
