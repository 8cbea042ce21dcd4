package web

import (
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// The comparison of two images covers their packages, layers, and configuration.
func TestCompare(t *testing.T) {
	s := newSite(t)
	base, run := []byte("base"), []string{"FROM", "RUN", "COPY"}
	first := s.image("app", "ci", amd64, run, [][]byte{base, []byte("one"), []byte("end")}, "1", "latest")
	second := s.image("app", "ci", arm64, []string{"FROM", "RUN", "RUN", "COPY"}, [][]byte{base, []byte("two"), []byte("three"), []byte("end")}, "2", "latest")
	compare := func(from, to string) (v Comparison) {
		s.view("/ui/compare?repository=app&from="+url.QueryEscape(from)+"&to="+url.QueryEscape(to), &v)
		return v
	}
	v := compare("1", "app:2")
	require.Equal(t, 2, v.SameLayers)
	require.Len(t, v.Layers, 2)
	require.Equal(t, digest.FromString("one"), v.Layers[0].From.Digest)
	require.Equal(t, digest.FromString("two"), v.Layers[0].To.Digest)
	require.Nil(t, v.Layers[1].From)
	require.EqualValues(t, len("twothree"), v.New)
	require.Equal(t, "linux/amd64", v.From.Platform)
	require.Equal(t, "linux/arm64", v.To.Platform)
	require.Empty(t, v.Config)
	require.Empty(t, v.From.SBOM)
	_, body := s.get("/ui/compare?from=app:1&to=app:2")
	require.Contains(t, body, "neither image has an SBOM")

	s.refer("app", first, "application/spdx+json", spdx("1.2"))
	s.refer("app", second, "application/vnd.cyclonedx+json", `{"bomFormat":"CycloneDX","components":[{"name":"zlib","version":"1.3","purl":"pkg:deb/zlib"},{"name":"zlib","version":"1.4","purl":"pkg:deb/zlib"},{"name":"new"},{"name":"tini","version":"0.19.0-1+b3"}]}`)
	v = compare(string(first.Digest), "2")
	require.Equal(t, []Difference{{Name: "ca-certificates", From: "20250419"}, {Name: "new", To: "no version"}, {Name: "zlib (deb)", From: "1.2", To: "1.3, 1.4"}}, v.Packages)
	v = compare("1", "1")
	require.Empty(t, v.Packages)
	require.Empty(t, v.Layers)
	require.Equal(t, 3, v.SameLayers)

	// A tag's history links to the comparison.
	_, body = s.get("/ui/image/app:latest")
	require.Contains(t, body, "/ui/compare?from=app@sha256%3a"+first.Digest.Encoded()+"&to=app%3alatest")

	s.image("hidden", "ci", amd64, run, [][]byte{base}, "1")
	s.people.viewer.May = func(_, repository string) bool { return repository == "app" }
	for _, q := range []string{"", "from=app:1", "from=app:1&to=app:3", "from=app:1&to=hidden:1", "from=hidden:1&to=app:1", "from=app:1&to=x&repository=hidden"} {
		status, _ := s.get("/ui/compare?" + q)
		require.Equal(t, http.StatusNotFound, status, q)
	}
}

func TestComparisonNamesThePlatformsThatDiffer(t *testing.T) {
	s := newSite(t)
	image := func(architecture, layer string) v1.Descriptor {
		platform := v1.Platform{OS: "linux", Architecture: architecture}
		d := s.image("app", "ci", platform, []string{"RUN"}, [][]byte{[]byte(layer)}, architecture+"-"+layer)
		d.Platform = &platform
		return d
	}
	intel, arm := image("amd64", "a"), image("arm64", "a")
	s.put("app", registrytest.IndexOf(intel, arm, image("s390x", "a")), "ci", "1")
	s.put("app", registrytest.IndexOf(intel, image("arm64", "b"), image("riscv64", "a")), "ci", "2")
	s.put("app", registrytest.IndexOf(image("ppc64le", "a"), arm), "ci", "3")
	for query, want := range map[string]string{
		"from=1&to=2":       "linux/arm64 [{linux/amd64 same} {linux/arm64 changed} {linux/riscv64 added} {linux/s390x removed}]",
		"from=1&to=3":       "linux/arm64 [{linux/ppc64le added} {linux/arm64 same} {linux/amd64 removed} {linux/s390x removed}]",
		"from=1&to=arm64-b": "linux/arm64 [{linux/arm64 changed} {linux/amd64 removed} {linux/s390x removed}]",
		"from=arm64-a@" + string(arm.Digest) + "&to=3": "linux/arm64 [{linux/ppc64le added} {linux/arm64 same}]",
		"from=1&to=2&platform=linux/amd64":             "linux/amd64 [{linux/amd64 same} {linux/arm64 changed} {linux/riscv64 added} {linux/s390x removed}]",
	} {
		var v Comparison
		s.view("/ui/compare?repository=app&"+query, &v)
		require.Equal(t, want, fmt.Sprint(v.To.Platform, " ", v.PlatformChanges), query)
		require.Equal(t, v.To.Platform, v.From.Platform, query)
		require.Empty(t, v.Other, query)
	}
	page := s.expect(http.StatusOK, "/ui/compare?from=app:1&to=app:2")
	require.Regexp(t, `Only the first image has .*linux/s390x`, page)
	require.Contains(t, page, `linux/arm64 <span class="tag warning">changed</span>`)
}
