package api

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// start begins an upload and returns its location.
func (g *registry) start(repository, query string) string {
	g.t.Helper()
	a := g.Expect(http.StatusAccepted, "POST", "/v2/"+repository+"/blobs/uploads/"+query, nil)
	require.Equal(g.t, "0-0", a.Header.Get("Range"))
	require.NotEmpty(g.t, a.Header.Get("Docker-Upload-UUID"))
	require.Contains(g.t, a.Header.Get("Location"), a.Header.Get("Docker-Upload-UUID"))
	return g.resolve(a)
}

func with(location, key, value string) string {
	return location + "&" + key + "=" + url.QueryEscape(value)
}

func TestUploadsInAllTheirForms(t *testing.T) {
	g := newRegistry(t)
	content := strings.Repeat("content ", 1000)
	half := len(content) / 2
	for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA512} {
		d := algorithm.FromString(content)
		for name, push := range map[string]func() registrytest.Response{
			"post": func() registrytest.Response {
				return g.do("POST", "/v2/a/blobs/uploads/?digest="+d.String(), strings.NewReader(content))
			},
			"stream": func() registrytest.Response {
				return g.do("POST", "/v2/a/blobs/uploads/?digest="+d.String(), io.MultiReader(strings.NewReader(content)))
			},
			"post and put": func() registrytest.Response {
				return g.do("PUT", with(g.start("a", ""), "digest", d.String()), strings.NewReader(content), "Content-Type", "application/octet-stream")
			},
			"a form, as curl says": func() registrytest.Response {
				return g.do("PUT", with(g.start("a", ""), "digest", d.String()), strings.NewReader(content), "Content-Type", "application/x-www-form-urlencoded")
			},
			"post with a digest, put with the body": func() registrytest.Response {
				return g.do("PUT", with(g.start("a", "?digest="+d.String()), "digest", d.String()), strings.NewReader(content))
			},
			"expect": func() registrytest.Response {
				return g.do("PUT", with(g.start("a", "?digest-algorithm="+algorithm.String()), "digest", d.String()), strings.NewReader(content), "Expect", "100-continue")
			},
			"patch without length": func() registrytest.Response {
				a := g.do("PATCH", g.start("a", ""), io.MultiReader(strings.NewReader(content)), "Content-Type", "text/html")
				require.Equal(t, http.StatusAccepted, a.StatusCode, a.Text())
				require.Equal(t, fmt.Sprintf("0-%d", len(content)-1), a.Header.Get("Range"))
				return g.do("PUT", with(g.resolve(a), "digest", d.String()), nil)
			},
			"parts": func() registrytest.Response {
				a := g.Expect(http.StatusAccepted, "PATCH", g.start("a", ""), []byte(content[:half]), "Content-Range", fmt.Sprintf("0-%d", half-1))
				require.Equal(t, fmt.Sprintf("0-%d", half-1), a.Header.Get("Range"))
				status := g.Expect(http.StatusNoContent, "GET", g.resolve(a), nil)
				require.Equal(t, a.Header.Get("Range"), status.Header.Get("Range"))
				require.Equal(t, http.StatusNoContent, g.do("HEAD", g.resolve(a), nil).StatusCode)
				a = g.Expect(http.StatusAccepted, "PATCH", g.resolve(status), []byte(content[half:]), "Content-Range", fmt.Sprintf("%d-%d", half, len(content)-1))
				return g.do("PUT", with(g.resolve(a), "digest", d.String()), nil)
			},
			"the last part in the put": func() registrytest.Response {
				a := g.Expect(http.StatusAccepted, "PATCH", g.start("a", ""), []byte(content[:half]))
				return g.do("PUT", with(g.resolve(a), "digest", d.String()), io.MultiReader(strings.NewReader(content[half:])), "Content-Range", fmt.Sprintf("bytes %d-%d/%d", half, len(content)-1, len(content)))
			},
		} {
			a := push()
			require.Equal(t, http.StatusCreated, a.StatusCode, name+": "+a.Text())
			require.Equal(t, g.url+"/v2/a/blobs/"+d.String(), a.Header.Get("Location"))
			require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"))
			require.Equal(t, content, g.do("GET", g.resolve(a), nil).Text(), name)
			require.Equal(t, http.StatusAccepted, g.do("DELETE", g.resolve(a), nil).StatusCode)
		}
	}
}

func TestTheLargestPartOfAnUpload(t *testing.T) {
	for most, want := range map[int64]string{0: "", 100 << 20: "104857600"} {
		g := newRegistry(t, func(o *Options) { o.MaxChunk = most })
		a := g.Expect(http.StatusAccepted, "POST", "/v2/a/blobs/uploads/", nil)
		require.Equal(t, want, a.Header.Get("OCI-Chunk-Max-Length"))
	}
}

func TestPartsAtAnotherOffset(t *testing.T) {
	g := newRegistry(t)
	a := g.do("PATCH", g.start("a", ""), strings.NewReader("01234"))
	location := g.resolve(a)
	for _, part := range []string{"0-4", "4-8", "6-10"} {
		for _, method := range []string{"PATCH", "PUT"} {
			a := g.do(method, with(location, "digest", digest.FromString("0123456789").String()), strings.NewReader("56789"), "Content-Range", part)
			g.refuses(a, http.StatusRequestedRangeNotSatisfiable, "BLOB_UPLOAD_INVALID")
			require.Equal(t, "0-4", a.Header.Get("Range"))
			require.Equal(t, http.StatusNoContent, g.do("GET", g.resolve(a), nil).StatusCode)
		}
	}
	for _, bad := range []string{"", "x", "5", "5-", "-5", "9-5", "5-9-", "5 - 9", "a-b", "5-99999999999999999999", "bytes", "bytes 5-", "bytes=5-9", "5-9/x", "5-9/9", "-1-9", "+5-9", "5-9,10-11", "٥-٩"} {
		a := g.do("PATCH", location, strings.NewReader("56789"), "Content-Range", bad)
		g.refuses(a, http.StatusBadRequest, "BLOB_UPLOAD_INVALID")
	}
	g.refuses(g.do("PATCH", location, strings.NewReader("56789"), "Content-Range", "5-9", "Content-Range", "5-9"), http.StatusBadRequest, "BLOB_UPLOAD_INVALID")
	g.refuses(g.do("PATCH", location, strings.NewReader("56789"), "Content-Range", "5-8"), http.StatusBadRequest, "SIZE_INVALID")
	require.Equal(t, "0-4", g.do("GET", location, nil).Header.Get("Range"))
	// If the request has no Content-Length, a body that does not match its Content-Range is
	// detected only when the body ends.
	g.refuses(g.do("PATCH", location, io.MultiReader(strings.NewReader("56789")), "Content-Range", "5-8"), http.StatusBadRequest, "SIZE_INVALID")
	a = g.do("GET", location, nil)
	require.Equal(t, "0-8", a.Header.Get("Range"))
	require.Equal(t, http.StatusCreated, g.do("PUT", with(location, "digest", digest.FromString("0123456789").String()), strings.NewReader("9"), "Content-Range", "9-9").StatusCode)
	again := g.resolve(g.do("PATCH", g.start("a", ""), strings.NewReader("56789"), "Content-Range", "0-4"))
	require.Equal(t, http.StatusCreated, g.do("PUT", with(again, "digest", digest.FromString("56789").String()), nil, "Content-Range", "0-4").StatusCode)
}

func FuzzParseContentRange(f *testing.F) {
	for _, s := range []string{"0-1", "bytes 5-9/10", "bytes 5-9/*", "9-5", "-", "0-9223372036854775807"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, header string) {
		if s, ok := parseContentRange(header); ok {
			require.GreaterOrEqual(t, s.start, int64(0))
			require.Greater(t, s.length, int64(0))
			require.Greater(t, s.start+s.length, s.start)
		}
	})
}

func TestDigestsOfUploads(t *testing.T) {
	g := newRegistry(t)
	location := g.start("a", "")
	g.refuses(g.do("PUT", location, strings.NewReader("x")), http.StatusBadRequest, "DIGEST_INVALID")
	g.refuses(g.do("PUT", with(location, "digest", "sha256:bad"), strings.NewReader("x")), http.StatusBadRequest, "DIGEST_INVALID")
	wrong := digest.FromString("other").String()
	detail := g.refuses(g.do("PUT", with(location, "digest", wrong), strings.NewReader("x")), http.StatusBadRequest, "DIGEST_INVALID")
	require.Equal(t, wrong, detail["digest"])
	g.refuses(g.do("POST", "/v2/a/blobs/uploads/?digest="+wrong, strings.NewReader("x")), http.StatusBadRequest, "DIGEST_INVALID")
	g.refuses(g.do("POST", "/v2/a/blobs/uploads/?digest-algorithm=md5", nil), http.StatusBadRequest, "DIGEST_INVALID")
	// A refused final PUT leaves the upload unchanged.
	put := with(location, "digest", digest.FromString("x").String())
	require.Equal(t, http.StatusCreated, g.do("PUT", put, strings.NewReader("x")).StatusCode)
	require.Equal(t, http.StatusCreated, g.do("PUT", put, strings.NewReader("x")).StatusCode, "repeated")

	location = g.resolve(g.do("PATCH", g.start("a", ""), strings.NewReader("y")))
	put = with(location, "digest", digest.FromString("y").String())
	require.Equal(t, http.StatusCreated, g.do("PUT", put, nil).StatusCode)
	require.Equal(t, http.StatusCreated, g.do("PUT", put, nil).StatusCode, "repeated")
	// The upload's tombstone is written after the response.
	require.Eventually(t, func() bool { return g.do("GET", location, nil).StatusCode == http.StatusNotFound }, 10*time.Second, time.Millisecond)
	g.refuses(g.do("PATCH", location, strings.NewReader("x")), http.StatusNotFound, "BLOB_UPLOAD_UNKNOWN")
}

func TestLocationsOfUploadsAreSigned(t *testing.T) {
	now := time.Now()
	g := newRegistry(t, func(o *Options) { o.Now = func() time.Time { return now } })
	ops := g.store.group.ops.Load()
	location := g.start("a", "")
	require.Equal(t, ops, g.store.group.ops.Load(), "POST asks the storage for nothing")
	require.Equal(t, http.StatusNoContent, g.do("GET", location, nil).StatusCode)

	u, err := url.Parse(location)
	require.NoError(t, err)
	state := u.Query().Get("_state")
	bare := g.url + u.Path
	unknown := func(address string) {
		t.Helper()
		for _, method := range []string{"GET", "HEAD", "PATCH", "PUT", "DELETE"} {
			g.refuses(g.do(method, with(address, "digest", digest.FromString("").String()), nil), http.StatusNotFound, "BLOB_UPLOAD_UNKNOWN")
		}
	}
	unknown(bare + "?")
	unknown(bare + "?_state=")
	unknown(bare + "?_state=" + state[:len(state)-2])
	unknown(bare + "?_state=" + state[:len(state)-4] + "AAAA")
	unknown(bare + "?_state=" + strings.Repeat("A", 5000))
	unknown(bare + "x?_state=" + state)
	unknown(strings.Replace(bare, "/v2/a/", "/v2/b/", 1) + "?_state=" + state)
	unknown(g.url + "/v2/a/blobs/uploads/" + strings.Repeat("a", 200) + "?_state=" + state)
	unknown(g.url + "/v2/a/blobs/uploads/a%20b?_state=" + state)

	later := g.start("a", "")
	now = now.Add(8 * 24 * time.Hour)
	unknown(later) // the token has expired, and the upload has no record
	now = now.Add(-8 * 24 * time.Hour)

	// An upload that has a record needs no state token.
	require.Equal(t, http.StatusAccepted, g.do("PATCH", location, strings.NewReader("x")).StatusCode)
	require.Equal(t, http.StatusNoContent, g.do("GET", bare, nil).StatusCode)
	now = now.Add(8 * 24 * time.Hour)
	a := g.Expect(http.StatusAccepted, "PATCH", location, []byte("y"))
	require.NotEqual(t, location, g.resolve(a))

	require.Equal(t, http.StatusNoContent, g.do("DELETE", g.resolve(a), nil).StatusCode)
	unknown(g.resolve(a))

	fresh := g.start("a", "")
	require.Equal(t, http.StatusNoContent, g.do("DELETE", fresh, nil).StatusCode)
	g.refuses(g.do("GET", fresh, nil), http.StatusNotFound, "BLOB_UPLOAD_UNKNOWN")
}

func TestTheStoresSecretSignsWithoutAConfiguredOne(t *testing.T) {
	one := newRegistry(t, func(o *Options) { o.Secret = nil })
	two := newRegistry(t, func(o *Options) { o.Secret = nil })
	location := one.start("a", "?digest-algorithm=sha512")
	require.Equal(t, http.StatusNoContent, two.do("GET", strings.Replace(location, one.url, two.url, 1), nil).StatusCode)
	three := newRegistry(t)
	three.refuses(three.do("GET", strings.Replace(location, one.url, three.url, 1), nil), http.StatusNotFound, "BLOB_UPLOAD_UNKNOWN")
	four := newRegistry(t, func(o *Options) { o.Secret = nil })
	four.store.fail = errUnreachable
	a := four.do("POST", "/v2/a/blobs/uploads/", nil)
	four.refuses(a, http.StatusServiceUnavailable, "UNAVAILABLE")
	require.Equal(t, "5", a.Header.Get("Retry-After"))
}

func FuzzOpenState(f *testing.F) {
	key := []byte("0123456789abcdef")
	f.Add(sealState(key, "a", "id", time.Unix(1, 0), "sha512"), "a", "id")
	f.Fuzz(func(t *testing.T, token, repository, id string) {
		ends, a, ok := openState(key, repository, id, token)
		if ok && token != sealState(key, repository, id, ends, a) && strings.Trim(token, "\r\n") == token {
			t.Skip() // base64 ignores line ends
		}
		if ok && (repository != "a" || id != "id") {
			t.Fatal("a token of another upload counts")
		}
	})
}

func TestMounts(t *testing.T) {
	g := newRegistry(t)
	d := g.blob("from/here", "layer").String()
	a := g.Expect(http.StatusCreated, "POST", "/v2/to/blobs/uploads/?mount="+d+"&from=from/here", nil)
	require.Equal(t, g.url+"/v2/to/blobs/"+d, a.Header.Get("Location"))
	require.Equal(t, d, a.Header.Get("Docker-Content-Digest"))
	require.Equal(t, http.StatusCreated, g.do("POST", "/v2/any/blobs/uploads/?mount="+d, nil).StatusCode)
	require.Equal(t, "layer", g.do("GET", "/v2/any/blobs/"+d, nil).Text())
	for _, query := range []string{"mount=" + d + "&from=elsewhere", "mount=" + d + "&from=Not%20A%20Name", "mount=" + digest.FromString("no").String(), "mount=" + digest.FromString("no").String() + "&from=to"} {
		a := g.do("POST", "/v2/third/blobs/uploads/?"+query, nil)
		require.Equal(t, http.StatusAccepted, a.StatusCode, query)
		require.Equal(t, http.StatusCreated, g.do("PUT", with(g.resolve(a), "digest", digest.FromString("x").String()), strings.NewReader("x")).StatusCode)
	}
	// A failed mount falls back to uploading the request body, if there is one.
	d2 := digest.FromString("body").String()
	g.Expect(http.StatusCreated, "POST", "/v2/third/blobs/uploads/?from=to&mount="+d2+"&digest="+d2, []byte("body"))
}

func TestLargeUploadsPassThrough(t *testing.T) {
	g := newRegistry(t)
	content := bytes.Repeat([]byte{1, 2, 3, 4, 5}, 1<<20)
	a := g.Expect(http.StatusCreated, "POST", "/v2/a/blobs/uploads/?digest="+digest.FromBytes(content).String(), content)
	require.True(t, bytes.Equal(content, g.do("GET", g.resolve(a), nil).Content))
}

func TestOnlyItsOwnTokenContinuesAnUpload(t *testing.T) {
	var own atomic.Bool
	g := newRegistry(t, func(o *Options) {
		o.Public = func(string) bool { return false }
		o.Authorize = func(_ *http.Request, access []Access) (Grant, error) {
			own.Store(len(access) > 0 && access[0].OwnUpload)
			return Grant{}, nil
		}
	})
	isOwn := func(method, target, token string) bool {
		g.do(method, target, nil, "Authorization", "Bearer "+token)
		return own.Load()
	}
	started := g.Expect(http.StatusAccepted, "POST", "/v2/a/blobs/uploads/", nil, "Authorization", "Bearer first")
	location := g.resolve(g.Expect(http.StatusAccepted, "PATCH", g.resolve(started), []byte("x"), "Authorization", "Bearer first"))
	require.True(t, own.Load())

	id := started.Header.Get("Docker-Upload-UUID")
	require.False(t, isOwn("PATCH", location, "second"), "another token")
	require.False(t, isOwn("PATCH", strings.Replace(location, id, "0123", 1), "first"), "another upload")
	require.False(t, isOwn("PATCH", strings.Replace(location, "/v2/a/", "/v2/b/", 1), "first"), "another repository")
	require.False(t, isOwn("PUT", strings.Replace(location, "blobs/uploads", "manifests", 1), "first"), "a tag")
	require.False(t, isOwn("POST", strings.Replace(location, id, "", 1), "first"), "a new upload")
	require.False(t, isOwn("GET", location, "first"))
	require.True(t, isOwn("PUT", with(location, "digest", digest.FromString("x").String()), "first"))
	require.False(t, isOwn("DELETE", location, "first"))
}
