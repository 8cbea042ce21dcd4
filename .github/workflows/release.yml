name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  release:
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write # to create the release
      packages: write # to publish the image and the chart
      id-token: write # to sign the provenance
      attestations: write
    env:
      TAG: ${{ github.ref_name }}
      REPOSITORY: ${{ github.repository }}
      OWNER: ${{ github.repository_owner }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: "1.26"
          check-latest: true
          cache: false # keep the output of other runs out of a release
      - name: Build programs, packages, images, chart, SBOMs and checksums
        run: make dist
      - name: Attest the provenance of all files
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: dist/SHA256SUMS
      - name: Push the image and the chart
        id: push
        run: |
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          image="ghcr.io/${REPOSITORY,,}"
          skopeo copy --all --digestfile digest "oci-archive:dist/elliptics-registry_${TAG#v}_image.tar" "docker://$image:${TAG#v}"
          skopeo copy --all --digestfile compat "oci-archive:dist/elliptics-registry_${TAG#v}_compat.tar" "docker://$image:${TAG#v}-compat"
          helm push "dist/elliptics-registry_${TAG#v}_chart.tgz" "oci://ghcr.io/${OWNER,,}/charts"
          printf '%s\n' "image=$image" "digest=$(cat digest)" "compat=$(cat compat)" >> "$GITHUB_OUTPUT"
      - name: Attest the provenance of the image
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.digest }}
          push-to-registry: true
      - name: Attest the provenance of the compat image
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.push.outputs.compat }}
          push-to-registry: true
      - name: Publish the release
        run: |
          case "$TAG" in *-*) kind=--prerelease ;; *) kind=--latest ;; esac
          gh release create "$TAG" dist/* --repo "$REPOSITORY" --verify-tag --generate-notes "$kind"
