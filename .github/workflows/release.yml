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
      artifact-metadata: write # to record where the attested images are stored
    env:
      TAG: ${{ github.ref_name }}
      REPOSITORY: ${{ github.repository }}
      REGISTRY: ${{ vars.RELEASE_REGISTRY || 'ghcr.io' }}
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0 # the version comes from the tags
          persist-credentials: false
      - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
        with:
          go-version: "1.27"
          check-latest: true
          cache: false # keep the output of other runs out of a release
      - name: Take the release notes from the changelog
        run: tools/release-notes.sh "$TAG" > "$RUNNER_TEMP/notes.md"
      - name: Build programs, packages, images, chart, SBOMs and checksums
        run: RELEASE_IMAGE="$REGISTRY/${REPOSITORY,,}" make dist
      - name: Attest the provenance of all files
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-checksums: dist/SHA256SUMS
      - name: Push the image and the chart
        id: push
        env:
          USERNAME: ${{ vars.RELEASE_USERNAME || github.actor }}
          # GitHub's token goes only to GitHub's registry.
          PASSWORD: ${{ env.REGISTRY == 'ghcr.io' && github.token || secrets.RELEASE_PASSWORD }}
        run: |
          echo "$PASSWORD" | docker login "$REGISTRY" --username "$USERNAME" --password-stdin
          tools/publish.sh "$TAG" "$REGISTRY/${REPOSITORY,,}" >> "$GITHUB_OUTPUT"
      - name: Build and push the scanners' images
        id: scanners
        env:
          IMAGE: ${{ steps.push.outputs.image }}
          DIGEST: ${{ steps.push.outputs.digest }}
        run: |
          docker buildx create --use
          for tool in grype trivy; do
            # The published image replaces the stage "server", so that both have the same program.
            docker buildx build --target scanner --build-arg "SCANNER_IMAGE=$tool" --build-context "server=docker-image://$IMAGE@$DIGEST" \
              --platform linux/amd64,linux/arm64 --tag "$IMAGE:${TAG#v}-$tool" --metadata-file "$RUNNER_TEMP/$tool.json" --push .
            echo "$tool=$(jq -r '."containerimage.digest"' "$RUNNER_TEMP/$tool.json")" >> "$GITHUB_OUTPUT"
          done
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
      - name: Attest the provenance of the image with Grype
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.scanners.outputs.grype }}
          push-to-registry: true
      - name: Attest the provenance of the image with Trivy
        uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
        with:
          subject-name: ${{ steps.push.outputs.image }}
          subject-digest: ${{ steps.scanners.outputs.trivy }}
          push-to-registry: true
      - name: Publish the release
        run: |
          case "$TAG" in *-*) kind=--prerelease ;; *) kind=--latest ;; esac
          gh release create "$TAG" dist/* --repo "$REPOSITORY" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" "$kind"
