package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// next returns the target of a page's Link header, or "".
func next(t *testing.T, a registrytest.Response) string {
	t.Helper()
	link := a.Header.Get("Link")
	if link == "" {
		return ""
	}
	rest, ok := strings.CutPrefix(link, "<")
	require.True(t, ok)
	address, ok := strings.CutSuffix(rest, `>; rel="next"`)
	require.True(t, ok, link)
	u, err := a.Request.URL.Parse(address)
	require.NoError(t, err)
	return u.String()
}

func TestPagesOfTags(t *testing.T) {
	g := newRegistry(t, func(o *Options) { o.TagsMax = 4 })
	g.refuses(g.do("GET", "/v2/a/tags/list", nil), http.StatusNotFound, "NAME_UNKNOWN")
	content := g.image("a")
	g.push("a", "", content, v1.MediaTypeImageManifest)
	require.JSONEq(t, `{"name":"a","tags":[]}`, g.do("GET", "/v2/a/tags/list", nil).Text())
	for _, tag := range []string{"b", "B", "_", "a", "Z", "1.0", "1-0", "10"} {
		g.push("a", tag, content, v1.MediaTypeImageManifest)
	}
	sorted := []string{"1-0", "1.0", "10", "B", "Z", "_", "a", "b"} // ASCII order
	list := func(query string) (tags []string, a registrytest.Response) {
		a = g.Expect(http.StatusOK, "GET", "/v2/a/tags/list"+query, nil)
		require.Equal(t, "application/json", a.Header.Get("Content-Type"))
		var doc struct {
			Name string
			Tags []string
		}
		require.NoError(t, json.Unmarshal(a.Content, &doc))
		require.Equal(t, "a", doc.Name)
		require.NotNil(t, doc.Tags)
		return doc.Tags, a
	}
	tags, a := list("")
	require.Equal(t, sorted, tags)
	require.Empty(t, next(t, a))
	tags, a = list("?n=0")
	require.Empty(t, tags)
	require.Empty(t, next(t, a))
	tags, _ = list("?last=Z")
	require.Equal(t, sorted[5:], tags)
	tags, a = list("?last=zzz&n=3")
	require.Empty(t, tags)
	require.Empty(t, next(t, a))
	for _, n := range []string{"1", "3", "4", "1000000", "99999999999999999999999"} {
		var all []string
		for address := "/v2/a/tags/list?ns=docker.io&n=" + n; address != ""; address = next(t, a) {
			a = g.do("GET", address, nil)
			require.NotContains(t, a.Header, "Oci-Namespace", "only a proxy looks at ns")
			doc := registrytest.Decode[struct{ Tags []string }](t, a.Content)
			require.LessOrEqual(t, len(doc.Tags), 4, "a page that is too large is cut")
			all = append(all, doc.Tags...)
		}
		require.Equal(t, sorted, all)
	}
	for _, n := range []string{"-1", "x", "1.5", "+1", "0x10", "%201"} {
		g.refuses(g.do("GET", "/v2/a/tags/list?n="+n, nil), http.StatusBadRequest, "UNSUPPORTED")
		g.refuses(g.do("GET", "/v2/_catalog?n="+n, nil), http.StatusBadRequest, "UNSUPPORTED")
	}
	require.Equal(t, http.StatusOK, g.do("HEAD", "/v2/a/tags/list", nil).StatusCode)
}

// Some programs request many entries per page, but read only the first few pages.
func TestPagesAreAsLongAsAskedFor(t *testing.T) {
	g := newRegistry(t)
	subject := digest.FromString("to come")
	tags := make([]string, 1100)
	for i := range tags {
		tags[i] = fmt.Sprintf("%04d", i)
	}
	for part := range slices.Chunk(tags, 100) { // each image has a referrer
		content := g.image("a", func(m *v1.Manifest) {
			m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: subject, Size: 1}
			m.Annotations = map[string]string{"first": part[0]}
		})
		g.Expect(http.StatusCreated, "PUT", "/v2/a/manifests/"+digest.FromBytes(content).String()+"?tag="+strings.Join(part, "&tag="), content, "Content-Type", v1.MediaTypeImageManifest)
	}
	for _, query := range []string{"", "?n=1100", "?n=10000", "?n=99999999999999999999"} {
		a := g.do("GET", "/v2/a/tags/list"+query, nil)
		doc := registrytest.Decode[struct{ Tags []string }](t, a.Content)
		require.Equal(t, tags, doc.Tags, query)
		require.Empty(t, next(t, a), query)
	}
	a := g.do("GET", "/v2/a/referrers/"+subject.String()+"?n=10000", nil)
	index := registrytest.Decode[v1.Index](t, a.Content)
	require.Len(t, index.Manifests, 11)
}

// A path with an extra slash is redirected, as in Distribution.
func TestListsSuitShellScripts(t *testing.T) {
	a := newRegistry(t).do("GET", "/v2/_catalog?n=5;last=%", nil)
	require.Equal(t, `{"repositories":[]}`+"\n", a.Text())
}

func TestExtraSlash(t *testing.T) {
	g := newRegistry(t, func(o *Options) { o.Prefix = "/registry/" })
	d := digest.FromString("x").String()
	for _, path := range []string{"/v2/_catalog", "/v2/a/b/tags/list", "/v2/a/manifests/v", "/v2/a/blobs/" + d, "/v2/a/referrers/" + d} {
		for _, method := range []string{"GET", "HEAD"} {
			a := g.do(method, "/registry"+path+"/?n=5&last=%20", nil)
			require.Equal(t, http.StatusMovedPermanently, a.StatusCode, path)
			require.Equal(t, "/registry"+path+"?n=5&last=%20", a.Header.Get("Location"))
		}
		g.refuses(g.do("PUT", "/registry"+path+"/", nil), http.StatusNotFound, "UNSUPPORTED")
	}
	for path, clean := range map[string]string{"//v2/": "/v2/", "/v2//_catalog": "/v2/_catalog", "/v2/a/./b//tags/list//": "/v2/a/b/tags/list"} {
		require.Equal(t, "/registry"+clean, g.do("GET", "/registry"+path, nil).Header.Get("Location"))
	}
	for _, path := range []string{"/v2/a/manifests/", "/v2/a/"} {
		g.refuses(g.do("GET", "/registry"+path, nil), http.StatusNotFound, "UNSUPPORTED")
	}
}

func TestPagesOfTheCatalog(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	g := newRegistry(t, func(o *Options) { o.CatalogMax = 150 })
	require.JSONEq(t, `{"repositories":[]}`, g.do("GET", "/v2/_catalog", nil).Text())
	var names []string
	for i := range 320 {
		name := fmt.Sprintf("p/r%03d", i)
		names = append(names, name)
		g.push(name, "v", g.image(name), v1.MediaTypeImageManifest)
	}
	for query, most := range map[string]int{"": 100, "?n=7": 7, "?n=10000": 150} {
		var all []string
		var a registrytest.Response
		for address := "/v2/_catalog" + query; address != ""; address = next(t, a) {
			a = g.Expect(http.StatusOK, "GET", address, nil)
			doc := registrytest.Decode[struct{ Repositories []string }](t, a.Content)
			require.LessOrEqual(t, len(doc.Repositories), most)
			all = append(all, doc.Repositories...)
		}
		require.Equal(t, names, all)
	}
	require.JSONEq(t, `{"repositories":[]}`, g.do("GET", "/v2/_catalog?n=0", nil).Text())
	require.Equal(t, http.StatusOK, g.do("HEAD", "/v2/_catalog", nil).StatusCode)
}

func TestReferrers(t *testing.T) {
	g := newRegistry(t)
	subject := g.push("a", "v", g.image("a"), v1.MediaTypeImageManifest)
	index := func(path string) (v1.Index, registrytest.Response) {
		t.Helper()
		a := g.Expect(http.StatusOK, "GET", path, nil)
		require.Equal(t, v1.MediaTypeImageIndex, a.Header.Get("Content-Type"))
		doc := registrytest.Decode[v1.Index](t, a.Content)
		require.Equal(t, 2, doc.SchemaVersion)
		require.Equal(t, v1.MediaTypeImageIndex, doc.MediaType)
		require.NotNil(t, doc.Manifests)
		return doc, a
	}
	path := "/v2/a/referrers/" + subject.String()
	for _, empty := range []string{path, "/v2/never/pushed/referrers/" + subject.String(), "/v2/a/referrers/" + digest.SHA512.FromString("x").String()} {
		doc, _ := index(empty)
		require.Empty(t, doc.Manifests)
	}
	var want []string
	for i := range 100 {
		content := g.image("a", func(m *v1.Manifest) {
			m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: subject, Size: 1}
			m.ArtifactType = fmt.Sprintf("application/x.%d+json", i%3)
			m.Annotations = map[string]string{"i": fmt.Sprint(i)}
		})
		a := g.Expect(http.StatusCreated, "PUT", "/v2/a/manifests/"+digest.FromBytes(content).String(), content, "Content-Type", v1.MediaTypeImageManifest)
		require.Equal(t, subject.String(), a.Header.Get("OCI-Subject"))
		want = append(want, digest.FromBytes(content).String())
	}
	untyped := []byte(`{"schemaVersion":2,"mediaType":"` + v1.MediaTypeImageIndex + `","manifests":[],"subject":{"digest":"` + subject.String() + `"}}`)
	want = append(want, g.push("a", "", untyped, v1.MediaTypeImageIndex).String())

	doc, a := index(path)
	var got []string
	for _, d := range doc.Manifests {
		got = append(got, d.Digest.String())
		require.NotEmpty(t, d.MediaType)
		require.NotZero(t, d.Size)
	}
	require.ElementsMatch(t, want, got)
	require.Empty(t, next(t, a))
	require.Empty(t, a.Header.Get("OCI-Filters-Applied"))

	for query, count := range map[string]int{"application/x.0+json": 34, "application/x.1%2Bjson": 33, "application/none": 0, "": 1} {
		for _, n := range []string{"", "&n=10", "&n=1"} {
			found := 0
			var a registrytest.Response
			for address := path + "?artifactType=" + query + n; address != ""; address = next(t, a) {
				doc, a = index(address)
				require.Equal(t, "artifactType", a.Header.Get("OCI-Filters-Applied"))
				for _, d := range doc.Manifests {
					require.Equal(t, strings.ReplaceAll(query, "%2B", "+"), d.ArtifactType)
					found++
				}
			}
			require.Equal(t, count, found, query+n)
		}
	}
	doc, a = index(path + "?n=0")
	require.Empty(t, doc.Manifests)
	require.Empty(t, next(t, a))
	g.refuses(g.do("GET", path+"?last=x", nil), http.StatusBadRequest, "DIGEST_INVALID")
	require.Equal(t, http.StatusOK, g.do("HEAD", path, nil).StatusCode)
}

func TestPagesOfReferrersAreBoundedInBytes(t *testing.T) {
	racetest.SkipSequential(t)
	g := newRegistry(t)
	subject := digest.FromString("to come")
	for i := range 6 {
		content := g.image("a", func(m *v1.Manifest) {
			m.Subject = &v1.Descriptor{Digest: subject}
			m.Annotations = map[string]string{"large": strings.Repeat(fmt.Sprintf("%x", i), 1<<20)}
		})
		g.push("a", "", content, v1.MediaTypeImageManifest)
	}
	seen := map[digest.Digest]bool{}
	var a registrytest.Response
	pages := 0
	for address := "/v2/a/referrers/" + subject.String(); address != ""; address = next(t, a) {
		a = g.do("GET", address, nil)
		require.Less(t, len(a.Content), maxReferrersBytes+2<<20)
		doc := registrytest.Decode[v1.Index](t, a.Content)
		for _, d := range doc.Manifests {
			require.False(t, seen[d.Digest])
			seen[d.Digest] = true
		}
		pages++
	}
	require.Len(t, seen, 6)
	require.Equal(t, 2, pages)
}

// Lists are valid JSON even if a name contains characters that valid names never have.
func TestListsAreJSON(t *testing.T) {
	for _, names := range [][]string{nil, {}, {"a"}, {"1.0_x-y/z", "b"}, {`a"b`, `c\\`, "\x00\n\t", "\xff", "é", "<&>", "\u2028"}} {
		b := appendList(appendText([]byte(`{"name":`), "a\"b"), `,"tags":[`, names)
		var doc struct {
			Name string
			Tags []string
		}
		require.NoError(t, json.Unmarshal(b, &doc), string(b))
		require.Equal(t, `a"b`, doc.Name)
		require.Len(t, doc.Tags, len(names))
		for i, name := range names {
			require.Equal(t, strings.ToValidUTF8(name, "\uFFFD"), doc.Tags[i])
		}
	}
}
