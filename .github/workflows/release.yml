# A tag tests, builds, attests and publishes a release. Nothing is published until every test and build has passed.
# A manual run is a rehearsal that publishes nothing. CONTRIBUTING.md describes the setup.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}

jobs:
  # Reports a tag that does not match the packages before the long tests start.
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: tools/scripts/prepare-release "$GITHUB_REPOSITORY" "$TAG"

  test:
    needs: version
    uses: ./.github/workflows/test.yml

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: make advisories

  # A release uses no cache.
  wheel:
    needs: [test, advisories]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: macos-amd64, runner: macos-15-intel }
          - { platform: macos-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: tools/scripts/prepare-release "$GITHUB_REPOSITORY" "$TAG" > /dev/null
      - run: make release-check
      - name: Keep only one copy of the files that fit all platforms
        if: matrix.platform != 'linux-amd64'
        run: rm dist/headwater-*.tar.gz dist/headwater_spark-*
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist-${{ matrix.platform }}
          path: dist
          if-no-files-found: error

  # With MinGW on Linux, like the wheel that the tests use.
  wheel-windows:
    needs: [test, advisories]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchains
      - run: sudo tools/scripts/need-packages x86_64-w64-mingw32-gcc
      - run: tools/scripts/prepare-release "$GITHUB_REPOSITORY" "$TAG" > /dev/null
      - run: make wheel-windows
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist-windows-amd64
          path: dist
          if-no-files-found: error

  # Runs the README's examples with the files that will be published, on a machine that did not build them.
  try-wheel:
    needs: [wheel, wheel-windows]
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-amd64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: macos-amd64, runner: macos-15-intel }
          - { platform: macos-arm64, runner: macos-15 }
          - { platform: windows-amd64, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-python@5fda3b95a4ea91299a34e894583c3862153e4b97 # v7.0.0
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist-${{ matrix.platform }}
          path: dist
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist-linux-amd64
          path: spark
      - run: python tools/scripts/try-wheel dist/headwater-*.whl --spark spark/headwater_spark-*.whl

  image:
    needs: wheel
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist-linux-${{ matrix.arch }}
          path: dist
      - name: Build the image from the wheel
        run: |
          docker build --file deploy/docker/Dockerfile --build-context wheel=dist --tag "headwater:$ARCH" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" .
          docker save --output "$ARCH.tar" "headwater:$ARCH"
      - name: Write and query a record
        run: |
          docker run --detach --name node "headwater:$ARCH"
          trap 'docker logs node' EXIT
          timeout 120 sh -c 'until docker exec node headwater cluster status; do sleep 1; done'
          echo '{"n": 42}' | docker exec --interactive node headwater produce numbers
          docker exec node headwater sql 'SELECT n FROM numbers' --format csv | grep -x 42
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: image-${{ matrix.arch }}
          path: ${{ matrix.arch }}.tar
          if-no-files-found: error

  chart:
    needs: [test, advisories]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: tools/scripts/prepare-release "$GITHUB_REPOSITORY" "$TAG" > /dev/null
      - run: helm lint --strict deploy/charts/headwater
      - run: helm package deploy/charts/headwater --destination dist
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist-chart
          path: dist
          if-no-files-found: error

  # All jobs that publish depend on this one.
  attest:
    if: github.event_name == 'push'
    needs: [try-wheel, image, chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-path: dist/**/headwater*

  # Before the Spark package, which must never depend on a `headwater` that is not ours.
  pypi:
    needs: attest
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - run: pipx run twine==7.0.0 upload --non-interactive --skip-existing dist/headwater-*.whl dist/headwater-*.tar.gz

  pypi-spark:
    needs: pypi
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment: pypi-spark
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - run: pipx run twine==7.0.0 upload --non-interactive --skip-existing dist/headwater_spark-*

  registry:
    needs: pypi
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      id-token: write
      attestations: write
      packages: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: "{image-*,dist-chart}"
          merge-multiple: true
      - name: Log in
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
      - name: Push the image
        id: image
        run: |
          name="ghcr.io/${GITHUB_REPOSITORY,,}"
          image="$name:${TAG#v}"
          for arch in amd64 arm64; do
            docker load --input "$arch.tar"
            docker tag "headwater:$arch" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" --tag "$name:latest" "$image-amd64" "$image-arm64"
          digest=$(docker buildx imagetools inspect "$image" --format '{{json .Manifest}}' | jq --raw-output .digest)
          printf 'name=%s\ndigest=%s\n' "$name" "$digest" >> "$GITHUB_OUTPUT"
      - uses: actions/attest-build-provenance@a2bbfa25375fe432b6a289bc6b6cd05ecd0c4c32 # v4.1.0
        with:
          subject-name: ${{ steps.image.outputs.name }}
          subject-digest: ${{ steps.image.outputs.digest }}
          push-to-registry: true
          create-storage-record: false
      - run: helm push headwater-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"

  github:
    needs: [pypi-spark, registry]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: dist-*
          merge-multiple: true
          path: dist
      - name: Create the release, with the symbols for backtraces
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          tools/scripts/prepare-release "$GITHUB_REPOSITORY" "$TAG" > "$RUNNER_TEMP/notes.md"
          gh release create "$TAG" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" dist/headwater* dist/symbols/*
