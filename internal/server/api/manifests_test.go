package api

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/semaphore"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestManifests(t *testing.T) {
	g := newRegistry(t)
	content := g.image("a")
	for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA384, digest.SHA512} {
		d := algorithm.FromBytes(content)
		path := "/v2/a/manifests/" + d.String()
		a := g.Expect(http.StatusCreated, "PUT", path, content, "Content-Type", v1.MediaTypeImageManifest+"; charset=utf-8")
		require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"))
		require.Equal(t, g.url+path, a.Header.Get("Location"))
		require.Empty(t, a.Header.Values("OCI-Tag"))
		require.Empty(t, a.Header.Values("OCI-Subject"))
		get, head := g.do("GET", path, nil), g.do("HEAD", path, nil)
		require.Equal(t, content, get.Content)
		require.Empty(t, head.Content)
		for _, a := range []registrytest.Response{get, head} {
			require.Equal(t, http.StatusOK, a.StatusCode)
			require.EqualValues(t, len(content), a.ContentLength)
			require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"))
			require.Equal(t, v1.MediaTypeImageManifest, a.Header.Get("Content-Type"))
			require.Equal(t, "attachment", a.Header.Get("Content-Disposition"))
			require.Equal(t, "nosniff", a.Header.Get("X-Content-Type-Options"))
			a.Header.Del("Date")
		}
		require.Equal(t, get.Header, head.Header)
	}
	d := g.push("a", "v1", content, v1.MediaTypeImageManifest)
	require.Equal(t, digest.FromBytes(content), d)
	require.Equal(t, content, g.do("GET", "/v2/a/manifests/v1", nil).Content)
	require.Equal(t, d.String(), g.do("HEAD", "/v2/a/manifests/v1", nil).Header.Get("Docker-Content-Digest"))
	g.refuses(g.do("GET", "/v2/a/manifests/v2", nil), http.StatusNotFound, "MANIFEST_UNKNOWN")
	g.refuses(g.do("GET", "/v2/a/manifests/"+digest.FromString("no").String(), nil), http.StatusNotFound, "MANIFEST_UNKNOWN")
	g.refuses(g.do("PUT", "/v2/a/manifests/"+digest.FromString("no").String(), bytes.NewReader(content)), http.StatusBadRequest, "DIGEST_INVALID")
	g.refuses(g.do("PUT", "/v2/a/manifests/v1", strings.NewReader("no JSON")), http.StatusBadRequest, "MANIFEST_INVALID")
	g.refuses(g.do("PUT", "/v2/a/manifests/v1", nil), http.StatusBadRequest, "MANIFEST_INVALID")
	for _, ambiguous := range []string{`"config":{"mediaType":"a/b","size":2,"digest":"` + digest.FromString("{}").String() + `"}`, `"layers":[]`} {
		g.refuses(g.do("PUT", "/v2/a/manifests/v1", strings.NewReader(`{"schemaVersion":2,"manifests":[],`+ambiguous+`}`), "Content-Type", v1.MediaTypeImageIndex), http.StatusBadRequest, "MANIFEST_INVALID")
	}

	require.Equal(t, http.StatusAccepted, g.do("DELETE", "/v2/a/manifests/v1", nil).StatusCode)
	g.refuses(g.do("DELETE", "/v2/a/manifests/v1", nil), http.StatusNotFound, "MANIFEST_UNKNOWN")
	require.Equal(t, http.StatusOK, g.do("GET", "/v2/a/manifests/"+d.String(), nil).StatusCode)
	require.Equal(t, http.StatusAccepted, g.do("DELETE", "/v2/a/manifests/"+d.String(), nil).StatusCode)
	g.refuses(g.do("DELETE", "/v2/a/manifests/"+d.String(), nil), http.StatusNotFound, "MANIFEST_UNKNOWN")
}

func TestMissingReferencesAreNamed(t *testing.T) {
	g := newRegistry(t)
	one, two := digest.FromString("1"), digest.FromString("2")
	content := g.image("a", func(m *v1.Manifest) { m.Layers = []v1.Descriptor{{Digest: one}, {Digest: two}} })
	a := g.do("PUT", "/v2/a/manifests/v1", bytes.NewReader(content))
	require.Equal(t, one.String(), g.refuses(a, http.StatusBadRequest, "MANIFEST_BLOB_UNKNOWN")["digest"])
	require.Equal(t, 2, strings.Count(a.Text(), "MANIFEST_BLOB_UNKNOWN"))
	require.Contains(t, a.Text(), two.String())
}

func TestTagsByParameter(t *testing.T) {
	g := newRegistry(t)
	content := g.image("a")
	d := digest.FromBytes(content).String()
	a := g.Expect(http.StatusCreated, "PUT", "/v2/a/manifests/"+d+"?tag=1.2.3&tag=1.2&tag=1&tag=1&tag=latest", content, "Content-Type", v1.MediaTypeImageManifest)
	require.Equal(t, []string{"1.2.3", "1.2", "1", "latest"}, a.Header.Values("OCI-Tag"))
	for _, tag := range a.Header.Values("OCI-Tag") {
		require.Equal(t, d, g.do("HEAD", "/v2/a/manifests/"+tag, nil).Header.Get("Docker-Content-Digest"))
	}
	var many []string
	for i := range 100 {
		many = append(many, strconv.Itoa(i))
	}
	a = g.do("PUT", "/v2/a/manifests/"+d+"?tag="+strings.Join(many, "&tag="), bytes.NewReader(content), "Content-Type", v1.MediaTypeImageManifest)
	require.Equal(t, []string{strings.Join(many, ", ")}, a.Header.Values("OCI-Tag"), "clients limit the number of header lines")
	g.refuses(g.do("PUT", "/v2/a/manifests/"+d+"?tag=ok&tag=-bad", bytes.NewReader(content)), http.StatusBadRequest, "MANIFEST_INVALID")
	require.Equal(t, http.StatusNotFound, g.do("HEAD", "/v2/a/manifests/ok", nil).StatusCode)
	g.refuses(g.do("PUT", "/v2/a/manifests/"+d+"?tag=x"+strings.Repeat("&tag=x", maxTags), bytes.NewReader(content)), http.StatusRequestURITooLong, "UNSUPPORTED")
}

func TestAcceptOfManifests(t *testing.T) {
	g := newRegistry(t)
	oci := g.image("a")
	g.push("a", "oci", oci, v1.MediaTypeImageManifest)
	docker := g.image("a", func(m *v1.Manifest) { m.MediaType = typeSchema2 })
	dockerDigest := g.push("a", "docker", docker, typeSchema2)
	list := func(mediaType string, manifests ...v1.Descriptor) []byte {
		index := registrytest.IndexOf(manifests...)
		index.MediaType = mediaType
		return registrytest.JSON(mediaType, index).Content
	}
	arm := v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromBytes(oci), Platform: &v1.Platform{OS: "linux", Architecture: "arm64"}}
	amd := v1.Descriptor{MediaType: typeSchema2, Digest: dockerDigest, Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}}
	g.push("a", "index", list(v1.MediaTypeImageIndex, arm, amd), v1.MediaTypeImageIndex)
	g.push("a", "list", list(typeManifestList, arm, amd), typeManifestList)
	plain := list(v1.MediaTypeImageIndex, arm, v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: digest.FromBytes(oci)})
	plainDigest := g.push("a", "noamd", plain, v1.MediaTypeImageIndex)

	all := []string{"oci", "docker", "index", "list", "noamd"}
	types := map[string]string{"oci": v1.MediaTypeImageManifest, "docker": typeSchema2, "index": v1.MediaTypeImageIndex, "list": typeManifestList, "noamd": v1.MediaTypeImageIndex}
	for _, test := range []struct {
		accept []string
		other  map[string]string // expected results that differ from the tagged manifest's own type
	}{
		{nil, nil},
		{[]string{"*/*"}, nil},
		{[]string{"application/*"}, nil},
		{[]string{""}, nil},
		{[]string{"nonsense"}, nil},
		{[]string{typeSchema2 + ", */*;q=0.1"}, nil},
		{[]string{"text/html"}, nil},
		{[]string{v1.MediaTypeImageIndex}, nil},
		{[]string{typeManifestList + "," + typeSchema2}, nil},
		{[]string{typeSchema2, v1.MediaTypeImageIndex}, nil},
		{[]string{v1.MediaTypeImageManifest}, nil},
		{[]string{typeSchema2}, map[string]string{"index": typeSchema2, "list": typeSchema2}},
		{[]string{strings.ToUpper(typeSchema2) + ";q=1.0"}, map[string]string{"index": typeSchema2, "list": typeSchema2}},
		{[]string{v1.MediaTypeImageManifest, "application/x, " + typeSchema2 + ";charset=utf-8"}, map[string]string{"index": typeSchema2, "list": typeSchema2}},
		{[]string{typeSchema2 + ";q=0"}, nil},
	} {
		for _, tag := range all {
			want := types[tag]
			if other := test.other[tag]; other != "" {
				want = other
			}
			for _, method := range []string{"GET", "HEAD"} {
				r, err := http.NewRequest(method, g.url+"/v2/a/manifests/"+tag, nil)
				require.NoError(t, err)
				r.Header["Accept"] = test.accept
				a := g.send(r)
				require.Equal(t, http.StatusOK, a.StatusCode, fmt.Sprint(test.accept, tag))
				require.Equal(t, want, a.Header.Get("Content-Type"), fmt.Sprint(test.accept, tag))
				if method == "GET" {
					require.Equal(t, digest.FromBytes(a.Content).String(), a.Header.Get("Docker-Content-Digest"))
				}
				require.Equal(t, "Accept", a.Header.Get("Vary"))
			}
		}
	}
	// A request by digest returns that manifest, whatever the Accept header says.
	a := g.do("GET", "/v2/a/manifests/"+plainDigest.String(), nil, "Accept", typeSchema2)
	require.Equal(t, plain, a.Content)
}

func FuzzParseAccept(f *testing.F) {
	for _, s := range []string{"*/*", "a/b;q=0.5, c/d", `a/b;x="1,2;3";q=0`, "a/b;;;q==,", `a/b;x="`} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		for _, r := range parseAccept([]string{s}) {
			require.NotEmpty(t, r.typ)
			require.NotEmpty(t, r.sub)
			require.True(t, r.q >= 0 && r.q <= 1)
		}
		accepts(parseAccept([]string{s}), "a/b")
	})
}

func TestQuotedAccept(t *testing.T) {
	r := parseAccept([]string{`a/b;x="1,2;q=0";q=0.5, c/d ;q=0`, "*/*;q=0.1"})
	require.Equal(t, []mediaRange{{"a", "b", 0.5}, {"c", "d", 0}, {"*", "*", 0.1}}, r)
	require.True(t, accepts(r, "x/y"))
	require.False(t, accepts(r, "c/d"))
	require.True(t, accepts(nil, "x/y"))
	require.False(t, accepts(r[:2], "x/y"))
}

func TestConditionsOnManifests(t *testing.T) {
	g := newRegistry(t)
	one, two := g.image("a"), g.image("a", func(m *v1.Manifest) { m.Annotations = map[string]string{"k": "2"} })
	d := g.push("a", "v", one, v1.MediaTypeImageManifest)
	tag := `"` + d.String() + `"`
	for _, path := range []string{"/v2/a/manifests/v", "/v2/a/manifests/" + d.String()} {
		for _, method := range []string{"GET", "HEAD"} {
			a := g.do(method, path, nil)
			require.Equal(t, tag, a.Header.Get("ETag"))
			a = g.Expect(http.StatusNotModified, method, path, nil, "If-None-Match", tag)
			require.Empty(t, a.Content)
			require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"))
			require.Equal(t, http.StatusOK, g.do(method, path, nil, "If-None-Match", `"other"`).StatusCode)
			require.Equal(t, http.StatusPreconditionFailed, g.do(method, path, nil, "If-Match", `"other"`).StatusCode)
		}
	}
	put := func(ref string, content []byte, headers ...string) int {
		a := g.do("PUT", "/v2/a/manifests/"+ref, bytes.NewReader(content), append(headers, "Content-Type", v1.MediaTypeImageManifest)...)
		if a.StatusCode != http.StatusCreated {
			g.refuses(a, http.StatusPreconditionFailed, "DENIED")
		}
		return a.StatusCode
	}
	other := `"` + digest.FromString("other").String() + `"`
	require.Equal(t, 412, put("v", two, "If-Match", other))
	require.Equal(t, 412, put("v", two, "If-Match", `"nonsense"`))
	require.Equal(t, 412, put("v", two, "If-Match", "W/"+tag))
	require.Equal(t, 412, put("new", two, "If-Match", "*"))
	require.Equal(t, 412, put("v", two, "If-None-Match", "*"))
	require.Equal(t, 412, put("v", two, "If-None-Match", tag))
	require.Equal(t, one, g.do("GET", "/v2/a/manifests/v", nil).Content)
	require.Equal(t, 412, put(digest.FromBytes(two).String(), two, "If-Match", "*"))
	require.Equal(t, 201, put("v", two, "If-Match", other+", "+tag))
	require.Equal(t, 412, put("v", two, "If-Match", tag))
	require.Equal(t, 201, put("v", one, "If-Match", "*"))
	require.Equal(t, 201, put("new", two, "If-None-Match", "*"))
	require.Equal(t, 201, put(digest.FromBytes(two).String(), two, "If-Match", `"`+digest.FromBytes(two).String()+`"`))
}

// onRead is an empty reader that calls a function.
type onRead func()

func (f onRead) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// The condition of a PUT with further tags applies to the tag in the path, at the time of the
// write.
func TestConditionWithFurtherTags(t *testing.T) {
	g := newRegistry(t)
	mine := g.image("a")
	theirs := append(bytes.Clone(mine), '\n')
	put := func(path string, body io.Reader, condition ...string) int {
		return g.do("PUT", "/v2/a/manifests/"+path, body, append(condition, "Content-Type", v1.MediaTypeImageManifest, "Expect", "100-continue")...).StatusCode
	}
	overtake := onRead(func() { g.push("a", "v", theirs, v1.MediaTypeImageManifest) })
	require.Equal(t, 412, put("v?tag=extra", io.MultiReader(overtake, bytes.NewReader(mine)), "If-None-Match", "*"))
	require.Equal(t, theirs, g.do("GET", "/v2/a/manifests/v", nil).Content)
	require.Equal(t, 404, g.do("GET", "/v2/a/manifests/extra", nil).StatusCode)

	require.Equal(t, 201, put("v?tag=extra", bytes.NewReader(mine), "If-Match", strconv.Quote(digest.FromBytes(theirs).String())))
	require.Equal(t, mine, g.do("GET", "/v2/a/manifests/v", nil).Content)
	require.Equal(t, mine, g.do("GET", "/v2/a/manifests/extra", nil).Content)
	require.Equal(t, 201, put("new?tag=extra", bytes.NewReader(theirs), "If-None-Match", "*"))
	require.Equal(t, theirs, g.do("GET", "/v2/a/manifests/extra", nil).Content)
}

// A conditional DELETE deletes only the version that the client has seen.
func TestConditionsOnDeletion(t *testing.T) {
	g := newRegistry(t)
	d := g.push("a", "v", g.image("a"), v1.MediaTypeImageManifest)
	blob := g.blob("a", "unused")
	other := `"` + digest.FromString("other").String() + `"`
	for path, d := range map[string]digest.Digest{"/v2/a/manifests/v": d, "/v2/a/manifests/" + d.String(): d, "/v2/a/blobs/" + blob.String(): blob} {
		tag := `"` + d.String() + `"`
		for _, condition := range [][]string{{"If-Match", other}, {"If-Match", "W/" + tag}, {"If-None-Match", "*"}, {"If-None-Match", tag}} {
			g.refuses(g.do("DELETE", path, nil, condition...), http.StatusPreconditionFailed, "DENIED")
			require.Equal(t, http.StatusOK, g.do("GET", path, nil).StatusCode, path)
		}
	}
	for _, path := range []string{"/v2/a/manifests/v", "/v2/a/manifests/" + d.String()} {
		require.Equal(t, http.StatusAccepted, g.do("DELETE", path, nil, "If-Match", `"`+d.String()+`"`).StatusCode)
		g.refuses(g.do("DELETE", path, nil, "If-Match", "*"), http.StatusNotFound, "MANIFEST_UNKNOWN")
	}
	path := "/v2/a/blobs/" + blob.String()
	require.Equal(t, http.StatusAccepted, g.do("DELETE", path, nil, "If-Match", "*").StatusCode)
	g.refuses(g.do("DELETE", path, nil, "If-Match", "*"), http.StatusNotFound, "BLOB_UNKNOWN")
}

func TestManifestMustBeComplete(t *testing.T) {
	g := newRegistry(t)
	a := g.do("PUT", "/v2/a/manifests/v", bytes.NewReader(g.image("a")), "Content-Range", "bytes 0-99/200")
	g.refuses(a, http.StatusBadRequest, "MANIFEST_INVALID")
}

func TestLargeManifests(t *testing.T) {
	longtest.Skip(t)
	g := newRegistry(t, func(o *Options) { o.MaxManifest = 1 << 20 })
	of := func(size int) []byte {
		base := g.image("a", func(m *v1.Manifest) { m.Annotations = map[string]string{"k": ""} })
		return bytes.Replace(base, []byte(`"k":""`), []byte(`"k":"`+strings.Repeat("x", size-len(base))+`"`), 1)
	}
	for _, size := range []int{60000, smallManifest, smallManifest + 1, 1 << 20} {
		content := of(size)
		require.Len(t, content, size)
		for _, body := range []io.Reader{bytes.NewReader(content), io.MultiReader(bytes.NewReader(content))} {
			a := g.do("PUT", "/v2/a/manifests/v", body, "Content-Type", v1.MediaTypeImageManifest)
			require.Equal(t, http.StatusCreated, a.StatusCode, a.Text())
		}
		require.Equal(t, content, g.do("GET", "/v2/a/manifests/v", nil).Content)
	}
	for _, size := range []int{1<<20 + 1, 5 << 20} {
		for _, body := range []io.Reader{bytes.NewReader(of(size)), io.MultiReader(bytes.NewReader(of(size)))} {
			g.refuses(g.do("PUT", "/v2/a/manifests/v", body), http.StatusRequestEntityTooLarge, "MANIFEST_INVALID")
		}
		g.refuses(g.do("PUT", "/v2/a/manifests/v", bytes.NewReader(of(size)), "Expect", "100-continue"), http.StatusRequestEntityTooLarge, "MANIFEST_INVALID")
	}
	// Concurrent large manifests share the memory budget, and all succeed.
	g.handler.large, g.handler.largeLimit, g.handler.reserveTimeout = semaphore.NewWeighted(2<<20), 2<<20, time.Hour
	content := of(1 << 20)
	path := "/v2/a/manifests/" + digest.FromBytes(content).String()
	var wait sync.WaitGroup
	for range 8 {
		wait.Go(func() {
			for _, method := range []string{"PUT", "GET"} {
				a, err := g.Try(method, path, bytes.NewReader(content))
				if assert.NoError(t, err) {
					assert.Less(t, a.StatusCode, 300)
				}
			}
		})
	}
	wait.Wait()

	// If memory cannot be reserved in time, a request for a large manifest is told to retry. Small
	// manifests do not wait.
	g.handler.reserveTimeout = time.Millisecond
	require.NoError(t, g.handler.large.Acquire(t.Context(), 2<<20)) // blocks until the previous requests have released their memory
	for _, method := range []string{"PUT", "GET"} {
		a := g.do(method, path, bytes.NewReader(content))
		g.refuses(a, http.StatusServiceUnavailable, "UNAVAILABLE")
		require.Equal(t, "5", a.Header.Get("Retry-After"))
	}
	g.push("a", "small", g.image("a"), v1.MediaTypeImageManifest)
}

func TestUserContentIsNeitherPageNorScript(t *testing.T) {
	for mediaType, want := range map[string]string{
		"":                       "application/octet-stream",
		"text/html":              "application/octet-stream",
		"text/javascript":        "application/octet-stream",
		"application/javascript": "application/octet-stream",
		"image/svg+xml":          "application/octet-stream",
		"application/xhtml+xml":  "application/octet-stream",
		"application/vnd.x+xml":  "application/octet-stream",
		"application/vnd.x+json": "application/vnd.x+json",
		"application/json":       "application/json",
		typeSchema2:              typeSchema2,
	} {
		require.Equal(t, want, safeType(mediaType))
	}
	g := newRegistry(t)
	a := g.do("GET", "/v2/a/manifests/<script>alert(1)</script>", nil)
	require.NotContains(t, a.Text(), "<script>")
	require.Equal(t, "nosniff", a.Header.Get("X-Content-Type-Options"))
}

// skopeo deletes a tag by deleting the manifest's digest. That is refused if an index references
// the manifest.
func TestDeletionOfAPartOfAnIndexSaysWhatToDo(t *testing.T) {
	g := newRegistry(t)
	content := g.image("a")
	child := g.push("a", "v", content, v1.MediaTypeImageManifest)
	entry := registrytest.NewBlob(v1.MediaTypeImageManifest, content).Descriptor
	index := g.push("a", "all", imagestest.Index(t, entry), v1.MediaTypeImageIndex)
	a := g.do("DELETE", "/v2/a/manifests/"+child.String(), nil)
	require.Equal(t, index.String(), g.refuses(a, http.StatusMethodNotAllowed, "UNSUPPORTED")["user"])
	require.Contains(t, a.Text(), "is part of index "+index.String())
	require.Contains(t, a.Text(), "DELETE the tag")
	require.Equal(t, http.StatusOK, g.do("GET", "/v2/a/manifests/v", nil).StatusCode, "nothing was deleted")
	require.Equal(t, http.StatusAccepted, g.do("DELETE", "/v2/a/manifests/v", nil).StatusCode)
	require.Equal(t, http.StatusOK, g.do("GET", "/v2/a/manifests/"+child.String(), nil).StatusCode)
}

// An interrupted push delays a deletion, whose error must not name the manifest that never arrived.
func TestRefusalNamesNoMissingManifest(t *testing.T) {
	g := newRegistry(t)
	records, missing := g.store.ImageStore.(*images.Store).Records(), digest.FromString("never written")
	refuses := func(kind string, d digest.Digest, status int) {
		announcement := format.Add(db.ManifestBackref(missing), records.Now())
		require.NoError(t, records.Append(t.Context(), db.BackrefList("a", d), announcement))
		a := g.do("DELETE", "/v2/a/"+kind+"/"+d.String(), nil)
		require.Equal(t, status, a.StatusCode)
		require.Contains(t, a.Text(), "try again later")
		require.NotContains(t, a.Text(), missing.String())
	}
	refuses("manifests", g.push("a", "v", g.image("a"), v1.MediaTypeImageManifest), http.StatusServiceUnavailable)
	layer := digest.FromString("unused")
	require.Equal(t, http.StatusCreated, g.do("POST", "/v2/a/blobs/uploads/?digest="+layer.String(), strings.NewReader("unused")).StatusCode)
	refuses("blobs", layer, http.StatusMethodNotAllowed)
}

func TestInUseErrorNamesReferrer(t *testing.T) {
	g := newRegistry(t)
	d := g.push("a", "v", g.image("a"), v1.MediaTypeImageManifest)
	a := g.do("DELETE", "/v2/a/blobs/"+digest.FromString("{}").String(), nil)
	detail := g.refuses(a, http.StatusMethodNotAllowed, "UNSUPPORTED")
	require.Contains(t, detail["user"], d.String())
	require.Equal(t, "GET, HEAD, OPTIONS", a.Header.Get("Allow"))
}

// A client that cannot read indexes receives an image from the list that the registry validated
// during the push. The package encoding/json would prefer a second list whose name differs only in
// case.
func TestIndexFallbackIgnoresMisspelledList(t *testing.T) {
	g := newRegistry(t)
	entry := func(tag string) (digest.Digest, string) {
		image := g.image("a", func(m *v1.Manifest) { m.MediaType, m.Annotations = typeSchema2, map[string]string{"tag": tag} })
		d := g.push("a", tag, image, typeSchema2)
		return d, fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d,"platform":{"os":"linux","architecture":"amd64"}}`, typeSchema2, d, len(image))
	}
	listed, listedEntry := entry("listed")
	_, hiddenEntry := entry("hidden")
	index := fmt.Appendf(nil, `{"schemaVersion":2,"manifests":[%s],"Manifests":[%s]}`, listedEntry, hiddenEntry)
	g.push("a", "index", index, v1.MediaTypeImageIndex)

	got := g.do("GET", "/v2/a/manifests/index", nil, "Accept", typeSchema2)
	require.Equal(t, listed.String(), got.Header.Get("Docker-Content-Digest"))
}
