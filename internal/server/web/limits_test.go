package web

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/sbom"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/inspect"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/stabletest"
)

// manifestWith returns an image manifest in the repository "app".
func (s *site) manifestWith(config string, layers ...v1.Descriptor) v1.Manifest {
	return registrytest.ManifestOf(s.blob("app", []byte(config), v1.MediaTypeImageConfig), layers...)
}

// requireNotice checks that the HTML and the JSON of a page both contain a text. It returns the
// HTML.
func (s *site) requireNotice(path, text string) string {
	s.t.Helper()
	_, document := s.get(path, "Accept", "application/json")
	require.Contains(s.t, document, text, path)
	body := s.expect(http.StatusOK, path)
	require.Contains(s.t, body, text, path)
	return body
}

func repeat(item string, n int) string { return strings.TrimSuffix(strings.Repeat(item+",", n), ",") }

func TestUnreadableConfigIsReported(t *testing.T) {
	for reason, config := range map[string]string{
		"it has more than 20,000 entries":        `{"history":[` + repeat("{}", inspect.MaxConfigEntries) + `]}`,
		"it is larger than 4 MiB":                `{"author":"` + strings.Repeat("a", inspect.MaxBlob) + `"}`,
		"it is not valid JSON":                   `{`,
		"one of its fields has an invalid value": `{"config":{"Env":"A=1"}}`,
	} {
		s := newSite(t)
		s.put("app", s.manifestWith(config), "ci", "1")
		s.put("app", s.manifestWith("{}"), "ci", "2")
		s.requireNotice("/ui/image/app:1", reason)
		body := s.requireNotice("/ui/compare?from=app:1&to=app:2", reason)
		require.NotContains(t, body, "Both have the same")
	}
}

// brokenBlobs is a storage whose blob reads fail while the test has marked it as broken.
type brokenBlobs struct {
	Images
	broken bool
}

func (b *brokenBlobs) Blob(ctx context.Context, repository string, d digest.Digest) (*images.Blob, error) {
	if b.broken {
		return nil, errors.New("the disk failed")
	}
	return b.Images.Blob(ctx, repository, d)
}

func TestStorageFailureIsReportedAndNotCached(t *testing.T) {
	storage := &brokenBlobs{broken: true}
	s := newSite(t, func(o *Options) { storage.Images, o.Images = o.Images, storage })
	image := s.put("app", s.manifestWith("{}"), "ci", "1")
	s.refer("app", image, bundleType, bundle(cosignPredicate))
	s.attest("app", image, map[string]string{"https://slsa.dev/provenance/v1": built})
	for _, text := range []string{"The configuration cannot be shown completely", "The provenance", "it was not checked, because the storage failed"} {
		s.requireNotice("/ui/image/app:1", text)
	}
	storage.broken = false
	var v Image
	s.view("/ui/image/app:1", &v)
	require.Empty(t, v.Notices)
	require.NotContains(t, v.Signatures[0].Problem, "storage")
}

func TestLongListsAreCutWithANotice(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t)
	layer := s.blob("app", []byte("layer"), v1.MediaTypeImageLayer)
	m := s.manifestWith(`{"config":{"Env":[` + repeat(`"A=1"`, maxRows+1) + `]}}`)
	m.Annotations = make(map[string]string)
	for i := range maxRows + 1 {
		m.Layers, m.Annotations[fmt.Sprint(i)] = append(m.Layers, layer), "x"
	}
	s.put("app", m, "ci", "long")
	small := s.put("app", s.manifestWith("{}"), "ci", "small")
	for _, list := range []string{"layers", "labels and annotations", "configuration fields"} {
		s.requireNotice("/ui/image/app:long", "Only 1,000 of the 1,001 "+list)
	}
	s.requireNotice("/ui/compare?from=app:small&to=app:long", "Only 1,000 of the 1,001 differing layers")
	s.requireNotice("/ui/compare?from=app:small&to=app:long", "Only 1,000 of the 1,002 configuration differences")

	children := slices.Repeat([]v1.Descriptor{s.put("app", s.manifestWith("{}", layer), "ci")}, inspect.MaxPlatforms)
	small.Platform = &amd64
	s.put("app", registrytest.IndexOf(append(children, small)...), "ci", "index")
	var v Image
	s.view("/ui/image/app:index", &v)
	require.Equal(t, display.Notices{"Only 100 of the 101 platforms are shown."}, v.Notices)
	require.Equal(t, "linux/amd64", v.Selected())
	var tags RepositoryPage
	s.view("/ui/repository/app", &tags)
	for _, line := range tags.Images {
		require.Equal(t, line.Tag == "index", line.Partial, line.Tag)
	}

	for i := range inspect.MaxAttached + 1 {
		s.refer("app", small, "application/example", fmt.Sprint(i))
	}
	s.requireNotice("/ui/image/app:small", "Only 100 attachments were read")
	require.NotContains(t, s.requireNotice("/ui/packages/app:small", "Only 100 attachments were read"), "No SBOM is attached")

	s.put("app", struct {
		v1.Manifest
		Padding json.RawMessage `json:"padding"`
	}{s.manifestWith("{}"), []byte("[" + repeat("0", inspect.MaxManifestEntries) + "]")}, "ci", "huge")
	s.requireNotice("/ui/image/app:huge", "it has more than 100,000 entries")

	s.expect(http.StatusBadRequest, "/ui/packages/app:small?q="+strings.Repeat("a+", 21))
}

func TestUnreadSBOMIsNeverAnEmptyList(t *testing.T) {
	longtest.Skip(t)
	for reason, content := range map[string]string{
		"its format is unknown": `{"dependencies":[{"name":"openssl"}]}`,
		"it is XML":             `<bom/>`,
		"it is malformed":       `{"spdxVersion":`,
		"only the first 50000 packages were read": `{"spdxVersion":"SPDX-2.3","packages":[` + repeat(`{"name":"a"}`, sbom.MaxPackages) + `,{"name":"log4j"}]}`,
	} {
		s := newSite(t)
		s.refer("app", s.put("app", s.manifestWith("{}"), "ci", "1"), "application/spdx+json", content)
		body := s.requireNotice("/ui/packages/app:1?q=log4j", reason)
		require.NotContains(t, body, "No package matches")
		require.NotContains(t, body, ">0 packages")
		require.NotContains(t, s.requireNotice("/ui/compare?from=app:1&to=app:1", reason), "the same packages")
	}
}

func TestUnreadAttestationsAreReported(t *testing.T) {
	s := newSite(t)
	image := s.put("app", s.manifestWith("{}"), "ci", "1")
	s.attest("app", image, map[string]string{"https://slsa.dev/provenance/v9": `{"origin":"x"}`})
	s.refer("app", image, "application/vnd.in-toto+json", `{"predicate":`+spdx("1")+`}`)
	s.requireNotice("/ui/image/app:1", "it names no source, commit, or builder")
	require.NotContains(t, s.requireNotice("/ui/packages/app:1", "does not declare its predicate type"), "No SBOM is attached")
}

func TestCompareDoesNotCallUnreadImagesTheSame(t *testing.T) {
	s := newSite(t)
	image := s.put("app", s.manifestWith("{}"), "ci", "image")
	s.put("app", registrytest.IndexOf(s.put("app", registrytest.IndexOf(image), "ci")), "ci", "nested")
	var v Comparison
	s.view("/ui/compare?from=app:image&to=app:nested", &v)
	require.False(t, v.LayersCompared || v.ConfigCompared || v.PackagesCompared)
	require.NotContains(t, s.requireNotice("/ui/compare?from=app:image&to=app:nested", "is another index"), "Both have the same")

	// The comparison distinguishes an empty value from a missing value. An annotation does not hide
	// a label that has the same name.
	for i, config := range []string{`{"config":{"Env":["A="],"Labels":{"l":"1"}}}`, `{"config":{"Labels":{"l":"2"}}}`} {
		m := s.manifestWith(config)
		m.Annotations = map[string]string{"l": "0"}
		s.put("app", m, "ci", fmt.Sprint(i))
	}
	s.view("/ui/compare?from=app:0&to=app:1", &v)
	require.Equal(t, []Difference{{Name: "$A", From: `""`}, {Name: "l", From: "0, 1", To: "0, 2"}}, v.Config)
}

func TestCutSharingAndHistoryAreReported(t *testing.T) {
	s := newSite(t)
	layer := s.blob("app", []byte("layer"), v1.MediaTypeImageLayer)
	for i := range images.MaxHistory + 1 {
		s.put("app", s.manifestWith(fmt.Sprintf(`{"author": "%d"}`, i), layer), "ci", "latest")
	}
	s.requireNotice("/ui/image/app:latest", "only its last 50 changes")
	for i := range maxSharing + 1 {
		s.image(fmt.Sprint("other", i), "ci", amd64, []string{"RUN"}, [][]byte{[]byte("layer")}, "1")
		if i >= maxSharing-1 {
			var v Image
			s.view("/ui/image/app:latest", &v)
			require.Len(t, v.Layers[0].Repositories, maxSharing)
			require.Equal(t, i == maxSharing, v.Layers[0].More)
		}
	}
}

// Every list in a JSON document is either complete, or has a field in the same document that says
// when it was truncated. testdata/lists.txt records which, so that no new list is added unexamined.
func TestEveryListIsCompleteOrSaysSo(t *testing.T) {
	text := filetest.Read(t, "testdata/lists.txt")
	signals := make(map[string]string)
	for line := range strings.Lines(text) {
		if list, signal, ok := strings.Cut(strings.TrimSpace(line), "[] "); ok && line[0] != '#' {
			signals[list] = strings.TrimSpace(signal)
		}
	}
	for document, view := range documentTypes {
		fields := stabletest.Fields(reflect.TypeOf(view))
		for _, field := range fields {
			end := strings.LastIndex(field, "[]")
			if end < 0 || strings.HasSuffix(field[:end], "notices") {
				continue
			}
			list := document + ": " + field[:end]
			signal := signals[list]
			exists := slices.ContainsFunc(fields, func(f string) bool { return strings.HasPrefix(f, signal+" ") || strings.HasPrefix(f, signal+"[] ") })
			if signal != "complete" && !exists {
				t.Errorf(`%s[]: add it to testdata/lists.txt, with "complete" or the field that reports its truncation`, list)
				signals[list] = "complete" // Report each list once.
			}
		}
	}
}
