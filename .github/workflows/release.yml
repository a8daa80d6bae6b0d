# Pushing a tag publishes that version. A manual run is a rehearsal, which builds and checks without
# publishing. Every job is safe to rerun. See RELEASING.md for the steps.
# npm trusts this file and the `release` environment by name, so don't rename them.
name: Release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

env:
  CARGO_TERM_COLOR: always
  NPM_SCOPE: ${{ vars.NPM_SCOPE }}
  REGISTRY: ${{ vars.REGISTRY }}
  REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}

jobs:
  version:
    runs-on: ubuntu-24.04
    outputs:
      version: ${{ steps.check.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - id: check
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
        run: |
          version=$(node scripts/version.js --check "$TAG")
          echo "version=$version" >>"$GITHUB_OUTPUT"

  # No build waits for this job, so a rehearsal can run before the accounts are set up.
  access:
    name: Access to the registries
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      contents: read
      # For trusted publishing.
      id-token: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - name: Check the repository's settings
        env:
          VISIBILITY: ${{ github.event.repository.visibility }}
        run: |
          fail() { echo "::error::$1"; exit 1; }
          name='[a-z0-9]+(([._]|__|-+)[a-z0-9]+)*'
          [[ $REGISTRY =~ ^[a-z0-9-]+(\.[a-z0-9-]+)+(:[0-9]+)?(/$name)+$ ]] ||
            fail "The REGISTRY variable must be HOST/OWNER in lowercase, but is '$REGISTRY'"
          [[ $VISIBILITY == public ]] ||
            fail "Attestations need a public repository, but this one is $VISIBILITY"
      - run: node scripts/publish-npm.js --check
      - name: Check access to the image registry
        env:
          LOGIN: ${{ secrets.REGISTRY_USER }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: docker login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"

  # The tests install packages that no lockfile pins, so they stay out of the run that publishes.
  tests:
    if: github.event_name != 'push'
    needs: version
    uses: ./.github/workflows/ci.yml
    with:
      release: true

  core-3:
    if: github.event_name != 'push'
    needs: version
    uses: ./.github/workflows/core-3.yml

  rehearsed:
    name: This commit passed a rehearsal
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    permissions:
      actions: read
    env:
      GH_REPO: ${{ github.repository }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - run: |
          gh run list --workflow release.yml --event workflow_dispatch --commit "$GITHUB_SHA" --status success \
            --json url --jq '.[].url' | grep .

  addon:
    name: Addon for ${{ matrix.target }}
    needs: version
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    strategy:
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, os: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, os: ubuntu-24.04 }
          - { target: x86_64-unknown-linux-musl, os: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-musl, os: ubuntu-24.04 }
          - { target: x86_64-apple-darwin, os: macos-15 }
          - { target: aarch64-apple-darwin, os: macos-15 }
          - { target: x86_64-pc-windows-msvc, os: windows-2025 }
    # Each matrix job needs its own output, or they'd overwrite each other.
    outputs:
      x86_64-unknown-linux-gnu: ${{ steps.digests.outputs.x86_64-unknown-linux-gnu }}
      aarch64-unknown-linux-gnu: ${{ steps.digests.outputs.aarch64-unknown-linux-gnu }}
      x86_64-unknown-linux-musl: ${{ steps.digests.outputs.x86_64-unknown-linux-musl }}
      aarch64-unknown-linux-musl: ${{ steps.digests.outputs.aarch64-unknown-linux-musl }}
      x86_64-apple-darwin: ${{ steps.digests.outputs.x86_64-apple-darwin }}
      aarch64-apple-darwin: ${{ steps.digests.outputs.aarch64-apple-darwin }}
      x86_64-pc-windows-msvc: ${{ steps.digests.outputs.x86_64-pc-windows-msvc }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - run: npm ci
      - run: node scripts/build-release.js addon ${{ matrix.target }}
      - id: digests
        shell: bash
        run: node scripts/digests.js record ${{ matrix.target }} ./*.node >>"$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: bindings-${{ matrix.target }}
          path: '*.node'
          if-no-files-found: error
          overwrite: true

  # Tests each binary with real calls on its own platform before it's published.
  calls:
    name: Calls with ${{ matrix.target }}
    needs: addon
    runs-on: ${{ matrix.os }}
    timeout-minutes: 20
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, os: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, os: ubuntu-24.04-arm }
          - { target: x86_64-unknown-linux-musl, os: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-musl, os: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, os: macos-15-intel }
          - { target: aarch64-apple-darwin, os: macos-15 }
          - { target: x86_64-pc-windows-msvc, os: windows-2025 }
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      # Makes this the only binary in the checkout.
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: bindings-${{ matrix.target }}
      # Each of these three starts Redis on port 6379.
      - if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes redis-server && sudo systemctl start redis-server
      - if: runner.os == 'macOS'
        run: brew install redis && redis-server --daemonize yes
      # Redis has no Windows build, so use Memurai, a port whose installer starts a service.
      - if: runner.os == 'Windows'
        run: choco install memurai-developer --yes --no-progress
      - if: ${{ !endsWith(matrix.target, 'musl') }}
        run: npm ci && node scripts/try-addon.js 127.0.0.1:6379
      # This can't be a container job, because actions don't run in Alpine on arm64. The compiler is
      # for one of rpc's native dependencies.
      - if: endsWith(matrix.target, 'musl')
        run: |
          docker run --rm --network host --volume "$PWD:/checkout" --workdir /checkout node:26.15.1-alpine \
            sh -c 'apk add --no-cache build-base python3 && npm ci && node scripts/try-addon.js 127.0.0.1:6379'

  broker:
    name: Modules and sidecar for ${{ matrix.arch }}, ${{ matrix.libc }}
    needs: version
    # cargo-deb can only detect a binary's dependencies on its native architecture.
    runs-on: ${{ matrix.arch == 'aarch64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 45
    strategy:
      matrix:
        arch: [x86_64, aarch64]
        libc: [gnu, musl]
    env:
      TARGET: ${{ matrix.arch }}-unknown-linux-${{ matrix.libc }}
    outputs:
      x86_64-unknown-linux-gnu: ${{ steps.digests.outputs.x86_64-unknown-linux-gnu }}
      aarch64-unknown-linux-gnu: ${{ steps.digests.outputs.aarch64-unknown-linux-gnu }}
      x86_64-unknown-linux-musl: ${{ steps.digests.outputs.x86_64-unknown-linux-musl }}
      aarch64-unknown-linux-musl: ${{ steps.digests.outputs.aarch64-unknown-linux-musl }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: node scripts/build-release.js broker "$TARGET"
      - run: mkdir assets && tar -czf "assets/imqueue-broker-$TARGET.tar.gz" LICENSE THIRD-PARTY-NOTICES.txt -C dist .
      - if: matrix.libc == 'gnu'
        run: cargo install --locked cargo-deb@3.8.0 && npm run build:deb && mv dist/*.deb assets/
      - id: digests
        run: node scripts/digests.js record "$TARGET" assets/* >>"$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: assets-${{ env.TARGET }}
          path: assets
          if-no-files-found: error
          overwrite: true

  images:
    name: Images for ${{ matrix.arch }}
    needs: version
    runs-on: ${{ matrix.arch == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 45
    strategy:
      matrix:
        arch: [amd64, arm64]
    env:
      ARCH: ${{ matrix.arch }}
    outputs:
      amd64: ${{ steps.digests.outputs.amd64 }}
      arm64: ${{ steps.digests.outputs.arm64 }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - run: |
          for image in imq-announcer imqueue-cli imqueue-redis; do
            docker build --file deploy/docker/Dockerfile --target "${image#*-}" --tag "$image:$ARCH" .
            docker save --output "$image-$ARCH.tar" "$image:$ARCH"
          done
      - id: digests
        run: node scripts/digests.js record "$ARCH" ./*.tar >>"$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: images-${{ matrix.arch }}
          path: '*.tar'
          if-no-files-found: error
          overwrite: true

  pack:
    name: npm packages and Helm chart
    needs: addon
    runs-on: ubuntu-24.04
    outputs:
      chart: ${{ steps.digests.outputs.chart }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: bindings-*
          path: artifacts
          merge-multiple: true
      - run: node scripts/digests.js check artifacts
        env:
          DIGESTS: ${{ toJSON(needs.addon.outputs) }}
      - run: node scripts/publish-npm.js --dry-run artifacts
      - name: Package the chart
        run: |
          sed -i -e "s|^  registry: .*|  registry: '$REGISTRY'|" \
            -e "s|^  runbookBaseUrl: .*|  runbookBaseUrl: $REPOSITORY_URL/blob/$GITHUB_REF_NAME|" \
            deploy/helm/imqueue-fleet/values.yaml
          helm package deploy/helm/imqueue-fleet
      - id: digests
        run: node scripts/digests.js record chart imqueue-fleet-*.tgz >>"$GITHUB_OUTPUT"
      - uses: actions/upload-artifact@043fb46d1a93c77aae656e7c1c64a875d1fc6a0a # v7.0.1
        with:
          name: chart
          path: imqueue-fleet-*.tgz
          if-no-files-found: error
          overwrite: true

  # A rehearsal stops here. The remaining jobs publish, one after another. An image can be pushed
  # again but an npm version can't, so pushing and attesting must succeed before npm sees anything.
  registry:
    name: Images and Helm chart
    if: github.event_name == 'push'
    needs: [version, access, rehearsed, calls, broker, images, pack]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      attestations: write
      contents: read
      id-token: write
    env:
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: chart
          path: artifacts
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: images-*
          path: artifacts
          merge-multiple: true
      # These are published after npm, so check them while the release can still stop.
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: assets-*
          path: artifacts
          merge-multiple: true
      - run: node scripts/digests.js check artifacts
        env:
          DIGESTS: ${{ toJSON(needs.images.outputs) }} ${{ toJSON(needs.pack.outputs) }} ${{ toJSON(needs.broker.outputs) }}
      - name: Log in
        env:
          LOGIN: ${{ secrets.REGISTRY_USER }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$LOGIN" --password-stdin <<<"$PASSWORD"
      - name: Push the images
        run: |
          for image in imq-announcer imqueue-cli imqueue-redis; do
            name=$REGISTRY/$image:$VERSION
            for arch in amd64 arm64; do
              docker load --input "artifacts/$image-$arch.tar"
              docker tag "$image:$arch" "$name-$arch"
              docker push "$name-$arch"
            done
            docker buildx imagetools create --tag "$name" "$name-amd64" "$name-arm64"
            digest=$(docker buildx imagetools inspect "$name" --format '{{json .Manifest}}' | jq -er .digest)
            echo "${digest#sha256:}  $REGISTRY/$image" >>published.sha256
          done
      - name: Push the chart
        working-directory: artifacts
        run: |
          helm push "imqueue-fleet-$VERSION.tgz" "oci://$REGISTRY"
          sha256sum "imqueue-fleet-$VERSION.tgz" >>../published.sha256
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: published.sha256

  npm:
    needs: [addon, registry]
    runs-on: ubuntu-24.04
    environment: release
    # The script waits up to two hours for npm to serve the platform packages, then up to two more
    # for the main one.
    timeout-minutes: 270
    permissions:
      contents: read
      # For provenance and trusted publishing.
      id-token: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: bindings-*
          path: artifacts
          merge-multiple: true
      - run: node scripts/digests.js check artifacts
        env:
          DIGESTS: ${{ toJSON(needs.addon.outputs) }}
      - run: node scripts/publish-npm.js artifacts

  github:
    name: Archives and Debian packages
    needs: [broker, npm]
    runs-on: ubuntu-24.04
    environment: release
    permissions:
      attestations: write
      contents: write
      id-token: write
    env:
      GH_REPO: ${{ github.repository }}
      GH_TOKEN: ${{ github.token }}
      PRERELEASE: ${{ contains(github.ref_name, '-') }}
      TAG: ${{ github.ref_name }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with: { persist-credentials: false }
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          pattern: assets-*
          path: artifacts
          merge-multiple: true
      - run: node scripts/digests.js check artifacts
        env:
          DIGESTS: ${{ toJSON(needs.broker.outputs) }}
      - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-path: artifacts/*
      - run: |
          notes="Install the Helm chart from oci://$REGISTRY/imqueue-fleet with --version ${TAG#v}. The images are in the same registry."
          gh release view "$TAG" || gh release create "$TAG" --notes "$notes" --generate-notes --prerelease="$PRERELEASE"
      - run: gh release upload "$TAG" artifacts/* --clobber
