# A server in a container that holds only Python and the wheel from dist/. In the root of the repository:
#
#   make release-check
#   docker build --file docker/Dockerfile --tag headwater .
#   docker run --publish 127.0.0.1:9092:9092 --volume headwater:/data headwater
#
# HTTP only listens inside the container. compose.yaml shows how to publish the console.
#
# `make wheel` is faster than `make release-check`, but its wheel needs a glibc at least as new as on your machine.
FROM python:3.14-slim

# hadolint ignore=DL3013
RUN --mount=type=bind,source=dist,target=/dist \
    pip install --no-cache-dir --no-index --only-binary :all: --find-links /dist headwater

RUN useradd --uid 1000 headwater && install --directory --owner headwater --mode 700 /data /security
USER 1000
VOLUME /data

EXPOSE 9092 8082
# Not `cluster status`, which also fails when another node does.
HEALTHCHECK --interval=10s --timeout=10s --start-period=30s \
    CMD ["python", "-c", "from urllib.request import urlopen; urlopen('http://127.0.0.1:8082/health/ready')"]

# Clients must be able to reach the advertised address. This one is for clients on the Docker host.
ENTRYPOINT ["headwater"]
CMD ["start", "--data", "/data", "--listen", ":9092", "--advertise", "localhost:9092"]
