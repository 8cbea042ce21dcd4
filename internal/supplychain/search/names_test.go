package search

import (
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestNamesAreComparedByTheRulesOfTheirEcosystem(t *testing.T) {
	f := newFixture(t, Options{})
	_, err := f.scans.Put(t.Context(), "app", f.push("app", "1").Digest, &scan.Report{Scanner: "s", Packages: []scan.Package{
		{Name: "zope.interface", Version: "6.0", Type: "pypi"},
		{Name: "Ruamel_YAML", Version: "0.18"},
		{Name: "lodash.merge", Version: "4.6.2", Type: "npm"},
		{Name: "serde_json", Version: "1.0", Type: "cargo"},
		{Name: "golang.org/x/net", Version: "v0.17.0", Type: "golang"},
		{Name: "stdlib", Version: "go1.22.1", Type: "golang"},
		{Name: "libblkid1", Version: "1:9", Type: "deb", SourcePackage: "util-linux", SourceVersion: "2.38.1-5"},
	}})
	require.NoError(t, err)
	for text, hits := range map[string]int{
		"zope-interface": 1, "Zope__Interface 6.0": 1, "pkg:pypi/zope-interface@6.0": 1, "pkg:pypi/ruamel.yaml": 1, "zope-interface 7": 0,
		"lodash-merge": 0, "pkg:cargo/serde-json": 1,
		"golang.org/x/net/http2 <0.23": 1, "pkg:golang/golang.org/x/net/html": 1, "golang.org/x/network": 0,
		"net/http <1.22.2": 1, "net/http <1.22.1": 0, "syscall": 1, "pkg:golang/crypto/x509": 1, "network/http": 0,
		"util-linux 2.38": 1, "pkg:deb/debian/util-linux@2.38.1-5?arch=source": 1, "util-linux 2.39": 0,
	} {
		assert.Len(t, f.search(text).Hits, hits, text)
	}
}

func TestSourcePackagesOfSBOMsAreFound(t *testing.T) {
	for tool, members := range map[string]string{
		"Syft, Debian":     `"purl": "pkg:deb/debian/liblzma5@5.6.0-0.2?arch=amd64&upstream=xz-utils"`,
		"Syft, rebuilt":    `"version": "9", "purl": "pkg:deb/debian/liblzma5@9?upstream=xz-utils%405.6.0-0.2"`,
		"Syft, RPM":        `"purl": "pkg:rpm/fedora/liblzma5@5.6.0-0.2?upstream=xz-utils-5.6.0-0.2.src.rpm"`,
		"Trivy, SPDX":      `"sourceInfo": "built package from: xz-utils 5.6.0-0.2"`,
		"Trivy, CycloneDX": `"properties": [{"name": "aquasecurity:trivy:SrcName", "value": "xz-utils"}]`,
	} {
		f := newFixture(t, Options{})
		image := f.push("app", "1")
		if tool != "Syft, rebuilt" {
			members += `, "version": "5.6.0-0.2"`
		}
		layer := imagestest.PutBlob(t, f.images, "app", []byte(`{"spdxVersion": "SPDX-2.3", "packages": [{"name": "liblzma5", `+members+`}]}`))
		layer.MediaType = "application/spdx+json"
		config := imagestest.PutBlob(t, f.images, "app", []byte("{}"))
		config.MediaType = v1.MediaTypeEmptyJSON
		imagestest.Put(t, f.images, "app", imagestest.Image(t, config, referTo(image), layer))

		hits := f.search("pkg:deb/debian/xz-utils@5.6.0-0.2?arch=source").Hits
		require.Len(t, hits, 1, tool)
		assert.Equal(t, "xz-utils", hits[0].Matches[0].SourcePackage, tool)
		assert.Empty(t, f.find("xz-utils 5.4"), tool)
	}
}
