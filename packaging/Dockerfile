# `packaging/release` builds this image as quorate:VERSION. To build it by hand, from the binaries of a release archive:
#   mkdir -p target/image
#   tar -xzf target/artifacts/quorate-*.tar.gz -C target/image --strip-components=2 --wildcards '*/bin/*'
#   docker build -f packaging/Dockerfile -t quorate target/image
# To create a cluster, and to join it on other hosts:
#   docker run -v quorate-data:/var/lib/quorate --network host quorate init --dir /var/lib/quorate
#   docker run -v quorate-data:/var/lib/quorate --network host quorate join --dir /var/lib/quorate TOKEN
# With a configuration of your own:
#   docker run -v ./etc:/etc/quorate:ro -v quorate-data:/var/lib/quorate --network host quorate
# Before the first run, create the data directory: docker run -v quorate-data:/var/lib/quorate quorate format --dir /var/lib/quorate --node 1
# Debian 13 has glibc 2.41: a binary built on a newer system may not start here.
FROM debian:13-slim
# The crawler and tasks verify HTTPS servers with these CAs.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*
RUN useradd --system --uid 7400 --home-dir /var/lib/quorate --create-home --shell /usr/sbin/nologin quorate
COPY quorate* /usr/bin/
USER quorate
VOLUME /var/lib/quorate
# SIGTERM triggers a graceful shutdown with leadership transfer.
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/quorate"]
CMD ["serve", "--config", "/etc/quorate/serve.toml"]
