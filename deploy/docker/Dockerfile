# The image of Headwater; see docs/guides/docker.md.
#
# In the root of the repository, this compiles the sources:
#
#   docker build --file deploy/docker/Dockerfile --tag headwater .
#
# With `--build-context wheel=dist`, it uses the wheel in dist/ instead.
ARG PYTHON_IMAGE=docker.io/library/python:3.14-slim
# Its glibc must not be newer than that of the Python image.
ARG RUST_IMAGE=docker.io/library/rust:1.100-slim-bookworm

FROM ${RUST_IMAGE} AS build
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev python3-venv \
    && python3 -m venv /opt/build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/source/target --mount=type=cache,target=/usr/local/cargo/registry \
    python3 -X utf8 tools/scripts/third_party_licenses.py > LICENSE-THIRD-PARTY \
    && /opt/build/bin/pip wheel --verbose --no-deps --wheel-dir /dist .

FROM scratch AS wheel
COPY --from=build /dist/ /

FROM ${PYTHON_IMAGE}
LABEL org.opencontainers.image.title="Headwater" \
      org.opencontainers.image.description="An event log that speaks the Kafka protocol" \
      org.opencontainers.image.licenses="Apache-2.0"

# Compose files for apache/kafka expect its user id and directories, and often check the port with `nc`.
RUN apt-get update && apt-get install --yes --no-install-recommends netcat-openbsd && rm -r /var/lib/apt/lists/* \
    && useradd --uid 1000 --create-home headwater \
    && install --directory --owner headwater --group root --mode 770 \
        /var/lib/kafka /var/lib/kafka/data /tmp/kafka-logs /tmp/kraft-combined-logs /security

ARG EXTRAS=sql,iceberg,delta
# The first command selects the wheel for this platform. Only the extras come from PyPI.
RUN --mount=type=bind,from=wheel,target=/wheel \
    pip download --no-index --no-deps --only-binary :all: --find-links /wheel --dest /tmp/wheel headwater \
    && pip install --no-cache-dir "$(echo /tmp/wheel/*.whl)[${EXTRAS}]" \
    && rm -r /tmp/wheel

COPY --chmod=755 deploy/docker/entrypoint.sh deploy/docker/ready.py deploy/docker/kafka_tools.py /usr/local/bin/
COPY --chmod=755 deploy/docker/run.sh /etc/kafka/docker/run
RUN mkdir -p /opt/kafka/bin \
    && for tool in topics console-producer console-consumer consumer-groups configs broker-api-versions cluster; do \
        ln -s /usr/local/bin/kafka_tools.py "/opt/kafka/bin/kafka-$tool.sh"; \
        ln -s /usr/local/bin/kafka_tools.py "/opt/kafka/bin/kafka-$tool"; \
    done
# Testcontainers for Go and Python run these three files of Confluent's image. Only the last has work to do here.
RUN mkdir -p /etc/confluent/docker && cd /etc/confluent/docker \
    && install /dev/null bash-config && install /dev/null configure && ln -s /etc/kafka/docker/run launch
ENV PATH="$PATH:/opt/kafka/bin"

USER 1000
WORKDIR /home/headwater
VOLUME /var/lib/kafka/data
EXPOSE 9092 8082
HEALTHCHECK --interval=5s --timeout=10s --start-period=60s CMD ["ready.py"]
ENTRYPOINT ["entrypoint.sh"]
CMD ["start"]
