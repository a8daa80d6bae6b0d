# Publishes the version of a tag. CONTRIBUTING.md has the steps and the settings.
# Nothing is published before the tests have passed. Each job can run again.
name: Release

on:
  push:
    tags: ['v*']

permissions:
  contents: read

concurrency: release-${{ github.ref }}

env:
  CARGO_TERM_COLOR: always
  REGISTRY: ${{ vars.REGISTRY }}
  TAG: ${{ github.ref_name }}

jobs:
  check:
    name: Tag, version and settings
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: node scripts/check-release.js "$TAG" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: echo "${REGISTRY:?set this variable of the repository to HOST/OWNER}"

  tests:
    needs: check
    uses: ./.github/workflows/ci.yml

  addon:
    name: Addon for ${{ matrix.target }}
    needs: check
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
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - run: npm ci
      - run: node scripts/build-release.js addon ${{ matrix.target }}
      - uses: actions/upload-artifact@v5
        with:
          name: bindings-${{ matrix.target }}
          path: '*.node'
          if-no-files-found: error
          overwrite: true

  broker:
    name: Modules and sidecar for ${{ matrix.arch }}, ${{ matrix.libc }}
    needs: check
    # cargo-deb finds the dependencies of a program only on its own architecture.
    runs-on: ${{ matrix.arch == 'aarch64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 45
    strategy:
      matrix:
        arch: [x86_64, aarch64]
        libc: [gnu, musl]
    env:
      TARGET: ${{ matrix.arch }}-unknown-linux-${{ matrix.libc }}
    steps:
      - uses: actions/checkout@v5
      - run: node scripts/build-release.js broker "$TARGET"
      - run: mkdir assets && tar -czf "assets/imqueue-broker-$TARGET.tar.gz" -C dist .
      - if: matrix.libc == 'gnu'
        run: cargo install --locked cargo-deb && npm run build:deb && mv dist/*.deb assets/
      - uses: actions/upload-artifact@v5
        with:
          name: assets-${{ env.TARGET }}
          path: assets
          if-no-files-found: error
          overwrite: true

  images:
    name: Images and Helm chart
    needs: [tests, addon, broker]
    runs-on: ubuntu-24.04
    # The arm64 images compile under emulation.
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: azure/setup-helm@v4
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
            docker buildx build --file deploy/docker/Dockerfile --target "${image#*-}" \
              --platform linux/amd64,linux/arm64 --tag "$REGISTRY/$image:${TAG#v}" --push .
          done
      - name: Push the chart
        run: |
          sed -i "s|^  registry: .*|  registry: $REGISTRY|" deploy/helm/imqueue-fleet/values.yaml
          helm package deploy/helm/imqueue-fleet --version "${TAG#v}" --app-version "${TAG#v}"
          helm push "imqueue-fleet-${TAG#v}.tgz" "oci://$REGISTRY"

  # After the images, because npm never lets a version be replaced.
  npm:
    needs: images
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      # For provenance and trusted publishing.
      id-token: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          package-manager-cache: false
      - uses: actions/download-artifact@v5
        with:
          pattern: bindings-*
          path: artifacts
          merge-multiple: true
      - name: Publish
        env:
          NPM_CONFIG_PROVENANCE: true
          # Trusted publishing cannot create a package (npm/cli#8544). npm then uses this token.
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
        run: |
          registry=$(npm config get registry)
          npm config set "${registry#https:}:_authToken=$NPM_TOKEN"
          node scripts/publish-npm.js artifacts

  github:
    name: Archives and Debian packages
    needs: npm
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    env:
      GH_REPO: ${{ github.repository }}
      GH_TOKEN: ${{ github.token }}
      PRERELEASE: ${{ contains(github.ref_name, '-') }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: assets-*
          merge-multiple: true
      - run: gh release view "$TAG" || gh release create "$TAG" --generate-notes --prerelease="$PRERELEASE"
      - run: gh release upload "$TAG" ./*.tar.gz ./*.deb --clobber
