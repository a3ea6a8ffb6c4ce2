# One node that stands in for MinIO, Redis, ZooKeeper and etcd. `packaging/release` builds it as quorate:dev.
# To build it by hand, build packaging/Dockerfile first, and then:
#   docker build -t quorate:dev packaging/development
#   docker run -p 127.0.0.1:6379:6379 quorate:dev
# Only S3 asks for credentials. QUORATE_APPLY can hold a file for `quorate apply`.
ARG BASE=quorate
FROM $BASE
HEALTHCHECK --interval=2s --start-period=60s CMD ["sh", "-c", "test -e /var/lib/quorate/dev/ready && quorate status --cluster /var/lib/quorate/dev"]
CMD ["up", "--nodes", "1", "--listen", "0.0.0.0", "--dir", "/var/lib/quorate/dev"]
