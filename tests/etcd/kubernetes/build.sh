#!/usr/bin/env bash
# build.sh VERSION PACKAGE...: builds parts of a Kubernetes release, such as 1.37.3, from its Go modules.
# A package under ./cmd becomes bin/NAME, any other a test program bin/NAME.test. Prints the folder of the sources and bin/.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
version=${1:?build.sh VERSION PACKAGE...}; shift
work=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/kubernetes-$version
staged=v0.${version#1.} testserver=apiserver/pkg/storage/etcd3/testserver
export GOWORK=off CGO_ENABLED=0

# copy MODULE@VERSION FOLDER
copy() {
  go mod download "$1"
  cp -rT --no-preserve=mode "$(go env GOMODCACHE)/$1" "$2"
}

mkdir -p "$work/bin"
if [ ! -e "$work/prepared" ]; then
  copy "k8s.io/kubernetes@v$version" "$work"
  copy "k8s.io/apiserver@$staged" "$work/apiserver"
  cd "$work"
  # go.mod points into staging/, which the published module lacks.
  sed -i -E "s|=> ./staging/src/k8s.io/apiserver$|=> ./apiserver|; s|=> ./staging/src/(.*)|=> \1 $staged|" go.mod
  # The storage tests start Quorate instead of an embedded etcd.
  sed -i -e '/e, err := embed.StartEtcd(cfg)/,/^\t}()$/c\\tstartQuorate(t, cfg)' \
    -e 's/e.Server.Cluster().ClientURLs()/[]string{cfg.AdvertiseClientUrls[0].String()}/' "$testserver/test_server.go"
  grep -q startQuorate "$testserver/test_server.go" || { echo "cannot patch $work/$testserver" >&2; exit 1; }
  touch prepared
fi
cd "$work"
cp "$here/quorate.go" "$testserver/"

stamp="-X k8s.io/component-base/version"
# Unoptimised, because compiling takes longer than the tests.
flags=(-mod=mod -gcflags='all=-N -l -dwarf=false' -o bin/
  -ldflags="-s -w $stamp.gitVersion=v$version $stamp.gitMajor=1 $stamp.gitMinor=$(cut -d. -f2 <<<"$version")")
for package in "$@"; do
  case $package in
    ./cmd/*) go build "${flags[@]}" "$package" ;;
    *) go test -c -vet=off "${flags[@]}" "$package" ;;
  esac >&2
done
echo "$work"
