package web

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images/label"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const built = `{"buildDefinition":{"externalParameters":{"configSource":{"uri":"https://git.example.com/app.git#v1","digest":{"sha1":"4b220de5"}}}},
	"runDetails":{"builder":{"id":"javascript:alert(1)"}}}`

// An image's page shows where it was built, and the packages of its platform.
func TestDocumentsOfBuildKit(t *testing.T) {
	s := newSite(t)
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")})
	other := s.image("app", "ci", arm64, []string{"RUN"}, [][]byte{[]byte("two")})
	s.put("app", registrytest.IndexOf(
		image, other,
		s.attest("app", image, map[string]string{"https://spdx.dev/Document": spdx("1.3"), "https://slsa.dev/provenance/v1": built}),
		s.attest("app", other, map[string]string{"https://spdx.dev/Document": spdx("1.2")}),
	), "ci", "1")
	var v Image
	s.view("/ui/image/app:1", &v)
	require.Equal(t, &inspect.Provenance{Provenance: sbom.Provenance{Source: "https://git.example.com/app.git#v1", Commit: "4b220de5", Builder: "javascript:alert(1)"}}, v.Provenance)
	require.Len(t, v.Attached, 1)
	require.Equal(t, label.Attestation, v.Attached[0].Kind)
	_, body := s.get("/ui/image/app:1")
	require.Contains(t, body, `<a href="https://git.example.com/app.git#v1"`)
	require.NotContains(t, body, `href="javascript`)
	require.Contains(t, body, `href="/ui/packages/app:1?platform=linux%2famd64"`)

	for platform, version := range map[string]string{"linux/amd64": "1.3", "linux/arm64": "1.2"} {
		var p Packages
		s.view("/ui/packages/app:1?q=ZLIB+deb&platform="+platform, &p)
		require.Equal(t, []sbom.Package{{Name: "zlib", Version: version, Type: "deb", License: "Zlib"}}, p.Packages)
		require.Equal(t, platform, p.Platform)
		file := s.expect(http.StatusOK, "/ui/file/app@"+string(p.Selected))
		require.Contains(t, file, `"versionInfo":"`+version+`"`)
	}
}

func TestPackagesOfReferrers(t *testing.T) {
	s := newSite(t)
	s.ago.Store(int64(time.Minute))
	image := s.image("app", "ci", amd64, []string{"RUN"}, [][]byte{[]byte("one")}, "1")
	body := s.expect(http.StatusOK, "/ui/packages/app:1")
	require.Contains(t, body, "No SBOM is attached")
	_, body = s.get("/ui/image/app:1")
	require.NotContains(t, body, "/ui/packages/")

	attached := s.refer("app", image, "application/vnd.cyclonedx+json", `{"bomFormat":"CycloneDX","components":[{"name":"<b>"}]}`)
	for _, path := range []string{"app:1", "app@" + string(attached.Digest)} {
		_, body = s.get("/ui/packages/" + path)
		require.Contains(t, body, "&lt;b&gt;", path)
		_, body = s.get("/ui/image/" + path)
		require.Contains(t, body, `href="/ui/packages/`+path+`"`)
	}

	// An unreadable SBOM does not hide the other documents.
	s.ago.Store(0)
	broken := s.refer("app", image, "application/spdx+json", "<rdf:RDF/>")
	var v Packages
	s.view("/ui/packages/app:1", &v)
	require.Len(t, v.SBOMs, 2)
	require.Equal(t, "SPDX", v.SBOMs[0].Format, "the unreadable SBOM is the newest")
	require.Equal(t, v.SBOMs[1].Digest, v.Selected)
	require.Len(t, v.Packages, 1)
	require.Empty(t, v.Problem)
	_, body = s.get("/ui/packages/app:1")
	for _, d := range v.SBOMs {
		require.Contains(t, []string{"SPDX", "CycloneDX"}, d.Format)
		require.Contains(t, body, ">"+d.Format+" "+display.Short(d.Digest)+"</a>")
	}
	for _, d := range v.SBOMs {
		v = Packages{}
		s.view("/ui/packages/app:1?sbom="+string(d.Digest), &v)
		require.Equal(t, d.Digest, v.Selected)
		require.Equal(t, v.Problem == "", len(v.Packages) == 1, v.Problem)
	}
	_, body = s.get("/ui/packages/app@" + string(broken.Digest))
	require.Contains(t, body, "it is XML")

	s.people.viewer.May = func(string, string) bool { return false }
	for _, path := range []string{"app:1", "app@" + string(attached.Digest), "", "app", strings.Repeat("x", 5000)} {
		s.expect(http.StatusNotFound, "/ui/packages/"+path)
	}
}
