# Builds the image of a release from a clone, without Go on this machine:
#
#   docker build -t elliptics-registry .
#   podman build -t elliptics-registry --format docker .    # the OCI format has no health check
#
# The image serves only with logins, which "init" sets up, or with REGISTRY_AUTH=none.
#
# The target "scanner" adds the program to the official image of Grype or Trivy, and runs "scan":
#
#   docker build --target scanner -t elliptics-registry-scanner .
#   docker build --target scanner --build-arg SCANNER_IMAGE=trivy -t elliptics-registry-scanner .
#
# SCANNER_IMAGE is one of the stages "grype" and "trivy", or any image with either program.
#
# tools/dist/image.go defines the same server image, and TestCompose in e2e compares the two.
ARG GO_IMAGE=docker.io/library/golang:1.27
ARG SCANNER_IMAGE=grype

FROM $GO_IMAGE AS build
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags '-s -w' -o /image/usr/bin/ ./cmd/elliptics-registry

# The program contains other modules, so their licenses must accompany it.
RUN doc=/image/usr/share/doc/elliptics-registry \
 && mkdir -p $doc \
 && cat LICENSE >$doc/LICENSE \
 && CGO_ENABLED=0 go list -deps -f '{{with .Module}}{{if not .Main}}{{.Dir}}{{end}}{{end}}' ./cmd/elliptics-registry \
  | sort -u \
  | xargs -I MODULE find MODULE -maxdepth 1 -type f \
  | grep -iE '/(licen[cs]e|unlicense|copying|notice|patents)[^/]*$' \
  | xargs tail -n +1 >$doc/THIRD-PARTY-LICENSES

# The user owns the configuration, so that "init" can replace it. Everybody can write the marker
# file of --remember, because the container may run as any user.
WORKDIR /image
RUN mkdir -p etc/elliptics-registry tmp var/lib/elliptics-registry var/lib/elliptics-registry-known \
 && cat /src/deploy/container/config.yml >etc/elliptics-registry/config.yml \
 && chown -R 65532:65532 etc/elliptics-registry var/lib/* \
 && chmod 700 var/lib/elliptics-registry \
 && chmod 1777 tmp var/lib/elliptics-registry-known \
 && printf '%s\n' root:x:0:0:root:/:/sbin/nologin elliptics-registry:x:65532:65532::/var/lib/elliptics-registry:/sbin/nologin >etc/passwd \
 && printf '%s\n' root:x:0: elliptics-registry:x:65532: >etc/group

FROM scratch AS server
COPY --from=build /image /
USER 65532:65532
ENV PATH=/usr/bin
WORKDIR /var/lib/elliptics-registry
VOLUME /var/lib/elliptics-registry
EXPOSE 5000
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=30s --timeout=15s --start-period=30s --retries=3 \
  CMD ["/usr/bin/elliptics-registry", "health", "--config", "/etc/elliptics-registry/config.yml"]
ENTRYPOINT ["/usr/bin/elliptics-registry"]
CMD ["serve", "--config", "/etc/elliptics-registry/config.yml", "--remember", "/var/lib/elliptics-registry-known/registry"]

# Dependabot updates these two lines. It would not see the versions in an ARG.
FROM docker.io/anchore/grype:v0.124.0 AS grype
FROM docker.io/aquasec/trivy:0.77.0 AS trivy

FROM $SCANNER_IMAGE AS scanner
COPY --from=server /usr /usr
# This empty directory gets the scanner's database, and the images that are being scanned.
COPY --from=server --chown=65532:65532 /tmp /var/cache/elliptics-registry-scan
USER 65532:65532
# Grype's image has its program in the root directory.
ENV PATH=/usr/local/bin:/usr/bin:/bin:/ HOME=/var/cache/elliptics-registry-scan TMPDIR=/var/cache/elliptics-registry-scan
ENTRYPOINT ["/usr/bin/elliptics-registry"]
CMD ["scan", "--help"]

# The last stage is the default target.
FROM server
