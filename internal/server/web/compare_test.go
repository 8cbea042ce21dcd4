package web

import (
	"net/http"
	"net/url"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"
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
