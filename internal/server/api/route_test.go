package api

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRouting(t *testing.T) {
	for path, want := range map[string]route{
		"/v2":                                   {kind: kindBase},
		"/v2/":                                  {kind: kindBase},
		"/v2/_catalog":                          {kind: kindCatalog},
		"/v2/a/b/_elliptics/follow/delta/x/y":   {kind: kindDelta, name: "a/b", ref: "y", base: "x"},
		"/v2/a/tags/list":                       {kind: kindTags, name: "a"},
		"/v2/a/b/c/manifests/latest":            {kind: kindManifest, name: "a/b/c", ref: "latest"},
		"/v2/manifests/tags/manifests/list":     {kind: kindManifest, name: "manifests/tags", ref: "list"},
		"/v2/blobs/uploads/tags/list":           {kind: kindTags, name: "blobs/uploads"},
		"/v2/a/manifests/tags/list":             {kind: kindTags, name: "a/manifests"},
		"/v2/a/blobs/uploads":                   {kind: kindUploads, name: "a"},
		"/v2/a/blobs/uploads/":                  {kind: kindUploads, name: "a"},
		"/v2/a/blobs/uploads/id":                {kind: kindUpload, name: "a", ref: "id"},
		"/v2/a/blobs/uploads/blobs/sha256:0":    {kind: kindBlob, name: "a/blobs/uploads", ref: "sha256:0"},
		"/v2/a/blobs/sha256:0":                  {kind: kindBlob, name: "a", ref: "sha256:0"},
		"/v2/a/referrers/sha256:0":              {kind: kindReferrers, name: "a", ref: "sha256:0"},
		"/v2/a/manifests/manifests/manifests/x": {kind: kindManifest, name: "a/manifests/manifests", ref: "x"},
	} {
		got, ok := parseRoute(path)
		require.True(t, ok, path)
		require.Equal(t, want, got, path)
	}
	for _, path := range []string{"", "/", "/v1/", "/v2x", "/v2x/_catalog", "/v2/a", "/v2/tags/list", "/v2/a/tags", "/v2/a/tags/list/", "/v2/a/manifests/", "/v2/a/blobs/", "/v2/a/uploads/x", "/v2/a/tags/other", "/v2/_catalog/", "/v2/a/referrers/"} {
		_, ok := parseRoute(path)
		require.False(t, ok, path)
	}
}

func FuzzParseRoute(f *testing.F) {
	for _, path := range []string{"/v2/", "/v2/a/b/blobs/uploads/x", "/v2/a/tags/list", "/v2//manifests//", "/v2/blobs/uploads/"} {
		f.Add(path)
	}
	f.Fuzz(func(t *testing.T, path string) {
		r, ok := parseRoute(path)
		if !ok || r.kind == kindBase || r.kind == kindCatalog {
			return
		}
		words := map[kind]string{kindTags: "/tags/list", kindManifest: "/manifests/", kindBlob: "/blobs/", kindUploads: "/blobs/uploads", kindUpload: "/blobs/uploads/", kindReferrers: "/referrers/"}
		require.Equal(t, strings.TrimSuffix(path, "/"), strings.TrimSuffix("/v2/"+r.name+words[r.kind]+r.ref, "/"))
		require.NotContains(t, r.ref, "/")
	})
}

func TestMethodsOfPaths(t *testing.T) {
	g := newRegistry(t)
	d := g.blob("a", "x").String()
	for path, allow := range map[string]string{
		"/v2/":                  "GET, HEAD",
		"/v2/_catalog":          "GET, HEAD",
		"/v2/a/tags/list":       "GET, HEAD",
		"/v2/a/manifests/x":     "GET, HEAD, PUT, DELETE",
		"/v2/a/blobs/" + d:      "GET, HEAD, DELETE",
		"/v2/a/blobs/uploads/":  "POST",
		"/v2/a/blobs/uploads/x": "GET, HEAD, PATCH, PUT, DELETE",
		"/v2/a/referrers/" + d:  "GET, HEAD",
	} {
		for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "TRACE", "PROPFIND"} {
			a := g.do(method, path, nil)
			if strings.Contains(allow, method) {
				require.NotEqual(t, http.StatusMethodNotAllowed, a.StatusCode, method+" "+path)
				continue
			}
			g.refuses(a, http.StatusMethodNotAllowed, "UNSUPPORTED")
			require.Equal(t, allow+", OPTIONS", a.Header.Get("Allow"))
		}
		a := g.Expect(http.StatusOK, "OPTIONS", path, nil)
		require.Equal(t, allow+", OPTIONS", a.Header.Get("Allow"))
	}
}

func TestBaseAndUnknownPaths(t *testing.T) {
	g := newRegistry(t, func(o *Options) { o.Header = http.Header{"x-own": {"1", "2"}, "x-content-type-options": {"nosniff"}} })
	for _, path := range []string{"/v2/", "/v2"} {
		a := g.Expect(http.StatusOK, "GET", path, nil)
		require.Equal(t, "registry/2.0", a.Header.Get("Docker-Distribution-API-Version"))
		require.Equal(t, []string{"nosniff"}, a.Header.Values("X-Content-Type-Options"))
		require.Equal(t, []string{"1", "2"}, a.Header.Values("X-Own"))
		require.JSONEq(t, "{}", a.Text())
	}
	for _, path := range []string{"/", "/v1/_ping", "/v2/a", "/favicon.ico", "/v2/../etc/passwd"} {
		g.refuses(g.do("GET", path, nil), http.StatusNotFound, "UNSUPPORTED")
	}
	g.refuses(g.do("PUT", "/v2/a/manifests/v?tag=%zz", nil), http.StatusBadRequest, "UNSUPPORTED")
	g.refuses(g.do("GET", "/v2/a/tags/list?last="+strings.Repeat("x", maxURL), nil), http.StatusRequestURITooLong, "UNSUPPORTED")
}

func TestNamesAndDigestsAreChecked(t *testing.T) {
	g := newRegistry(t)
	long := strings.Repeat("a", 256)
	for _, name := range []string{long, "A", "A//b", "-a", "a_", "a/_b", "a%00b", "a%0Ab", "ä", "..", "a/../b"} {
		for _, request := range []string{"GET manifests/v1", "PUT manifests/v1", "DELETE manifests/v1", "POST blobs/uploads/", "GET tags/list", "GET blobs/sha256:00", "PATCH blobs/uploads/x"} {
			method, path, _ := strings.Cut(request, " ")
			r, err := http.NewRequest(method, g.url, nil)
			require.NoError(t, err)
			r.URL.Opaque = "//host/v2/" + name + "/" + path
			g.refuses(g.send(r), http.StatusBadRequest, "NAME_INVALID")
		}
	}
	require.NotEqual(t, http.StatusBadRequest, g.do("GET", "/v2/"+long[:255]+"/tags/list", nil).StatusCode)

	hex := strings.Repeat("0", 64)
	for _, d := range []string{"sha256:baddigeststring", "sha256:" + hex[1:], "sha256:" + strings.Repeat("A", 64), "sha1:" + hex[:40], "md5:00", "sha512:" + hex, ":", "sha256:", "x:y:z", "sha256:" + hex + "%0a", strings.Repeat("x", 2000) + ":1"} {
		for _, request := range []string{"GET blobs/", "HEAD blobs/", "DELETE blobs/", "GET manifests/", "PUT manifests/", "DELETE manifests/", "GET referrers/", "POST blobs/uploads/?digest=", "POST blobs/uploads/?mount="} {
			method, path, _ := strings.Cut(request, " ")
			g.refuses(g.do(method, "/v2/a/"+path+d, nil), http.StatusBadRequest, "DIGEST_INVALID")
		}
	}
	g.refuses(g.do("GET", "/v2/a/blobs/notadigest", nil), http.StatusBadRequest, "DIGEST_INVALID")
	g.refuses(g.do("GET", "/v2/a/manifests/-bad", nil), http.StatusNotFound, "MANIFEST_UNKNOWN")
	g.refuses(g.do("PUT", "/v2/a/manifests/-bad", strings.NewReader("{}")), http.StatusBadRequest, "MANIFEST_INVALID")

	d := g.blob("a", "x")
	require.Equal(t, http.StatusOK, g.do("GET", "/v2/a/blobs/"+strings.Replace(d.String(), ":", "%3A", 1), nil).StatusCode)
}
