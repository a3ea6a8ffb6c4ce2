#!/usr/bin/env bash
# certificates.sh DIR: makes the credentials that the other scripts take as TLS_DIR=DIR.
# The servers share server.pem. The user `bench` has the files of a Quorate user's folder, and the same kind of key (P-256).
set -euo pipefail
umask 077
mkdir -p "${1:?certificates.sh DIR}"
cd "$1"

# issue FILE NAME OPTION...
issue() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -keyout "$1.key" -out "$1.pem" -subj "/CN=$2" "${@:3}"; }

leaf=(-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext 'subjectAltName=DNS:localhost,IP:127.0.0.1')
issue ca ca.test -addext keyUsage=critical,keyCertSign
issue server root "${leaf[@]}" # etcd's administrator has this name.
issue user bench "${leaf[@]}"
cat server.key server.pem >server-all.pem
cat user.key user.pem >keystore.pem
openssl rand -hex 16 >token
