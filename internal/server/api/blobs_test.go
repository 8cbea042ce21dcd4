package api

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestBlobs(t *testing.T) {
	g := newRegistry(t)
	for _, algorithm := range []digest.Algorithm{digest.SHA256, digest.SHA384, digest.SHA512} {
		for _, content := range []string{"", "hello", strings.Repeat("large ", 100000)} {
			d := algorithm.FromString(content)
			path := "/v2/a/b/blobs/" + d.String()
			g.refuses(g.do("GET", path, nil), http.StatusNotFound, "BLOB_UNKNOWN")
			g.refuses(g.do("HEAD", path, nil), http.StatusNotFound, "")
			a := g.Expect(http.StatusCreated, "POST", "/v2/a/b/blobs/uploads/?digest="+d.String(), []byte(content))
			require.Equal(t, g.url+path, a.Header.Get("Location"))
			require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"))

			get, head := g.do("GET", path, nil), g.do("HEAD", path, nil)
			require.Equal(t, content, get.Text())
			require.Empty(t, head.Content)
			for _, a := range []registrytest.Response{get, head} {
				require.Equal(t, http.StatusOK, a.StatusCode)
				require.EqualValues(t, len(content), a.ContentLength)
				require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"))
				require.Equal(t, `"`+d.String()+`"`, a.Header.Get("ETag"))
				require.Equal(t, "bytes", a.Header.Get("Accept-Ranges"))
				require.Equal(t, "application/octet-stream", a.Header.Get("Content-Type"))
				require.Equal(t, "nosniff", a.Header.Get("X-Content-Type-Options"))
				require.Equal(t, "attachment", a.Header.Get("Content-Disposition"))
			}
			get.Header.Del("Date")
			head.Header.Del("Date")
			require.Equal(t, get.Header, head.Header)

			require.Equal(t, http.StatusAccepted, g.do("DELETE", path, nil).StatusCode)
			g.refuses(g.do("DELETE", path, nil), http.StatusNotFound, "BLOB_UNKNOWN")
		}
	}
	detail := g.refuses(g.do("GET", "/v2/a/blobs/"+digest.FromString("no").String(), nil), http.StatusNotFound, "BLOB_UNKNOWN")
	require.Equal(t, digest.FromString("no").String(), detail["digest"])
}

func TestRangesOfBlobs(t *testing.T) {
	g := newRegistry(t)
	content := strings.Repeat("0123456789", 200)
	path := "/v2/a/blobs/" + g.blob("a", content).String()
	empty := "/v2/a/blobs/" + g.blob("a", "").String()
	for _, test := range []struct {
		header string
		status int
		from   int
		to     int // exclusive
	}{
		{"bytes=500-1499", 206, 500, 1500},
		{"bytes=500-", 206, 500, 2000},
		{"bytes=-500", 206, 1500, 2000},
		{"bytes=-5000", 206, 0, 2000},
		{"bytes=1990-5000", 206, 1990, 2000},
		{"bytes=0-0", 206, 0, 1},
		{"bytes=1999-", 206, 1999, 2000},
		{"Bytes=0-9", 206, 0, 10},
		{"bytes= 0-9 , ", 206, 0, 10},
		{"bytes=5000-6000,0-9", 206, 0, 10},
		{"bytes=0-99999999999999999999999", 206, 0, 2000},
		{"bytes=500-0", 416, 0, 0},
		{"bytes=2000-", 416, 0, 0},
		{"bytes=5000-10000", 416, 0, 0},
		{"bytes=-0", 416, 0, 0},
		{"bytes=", 416, 0, 0},
		{"bytes=x-5", 416, 0, 0},
		{"bytes=+1-5", 416, 0, 0},
		{"bytes=--5", 416, 0, 0},
		{"bytes=99999999999999999999-", 416, 0, 0},
		{"items=0-5", 200, 0, 2000},
		{"nonsense", 200, 0, 2000},
		{"bytes=0-1999,0-1999", 200, 0, 2000},
		{"bytes=" + strings.Repeat("1-1,", 1999) + "2-4", 200, 0, 2000},
	} {
		a := g.do("GET", path, nil, "Range", test.header)
		require.Equal(t, test.status, a.StatusCode, test.header)
		if test.status == 416 {
			g.refuses(a, 416, "SIZE_INVALID")
			require.Equal(t, "bytes */2000", a.Header.Get("Content-Range"))
			continue
		}
		require.Equal(t, content[test.from:test.to], a.Text(), test.header)
		require.EqualValues(t, test.to-test.from, a.ContentLength)
		if test.status == 206 {
			require.Equal(t, fmt.Sprintf("bytes %d-%d/2000", test.from, test.to-1), a.Header.Get("Content-Range"))
		} else {
			require.Empty(t, a.Header.Get("Content-Range"))
		}
		// RFC 9110, 14.2: the Range header of a HEAD request is ignored.
		head := g.Expect(http.StatusOK, "HEAD", path, nil, "Range", test.header)
		require.EqualValues(t, 2000, head.ContentLength)

		a = g.do("GET", empty, nil, "Range", test.header)
		require.Equal(t, http.StatusOK, a.StatusCode, test.header)
		require.Empty(t, a.Content)
	}
}

func TestSeveralRanges(t *testing.T) {
	g := newRegistry(t)
	content := strings.Repeat("0123456789", 200)
	path := "/v2/a/blobs/" + g.blob("a", content).String()
	a := g.Expect(http.StatusPartialContent, "GET", path, nil, "Range", "bytes=0-9,100-149,5000-,-7")
	require.EqualValues(t, len(a.Content), a.ContentLength)
	mediaType, params, err := mime.ParseMediaType(a.Header.Get("Content-Type"))
	require.NoError(t, err)
	require.Equal(t, "multipart/byteranges", mediaType)
	parts := multipart.NewReader(bytes.NewReader(a.Content), params["boundary"])
	for _, want := range []struct{ header, body string }{
		{"bytes 0-9/2000", content[:10]}, {"bytes 100-149/2000", content[100:150]}, {"bytes 1993-1999/2000", content[1993:]},
	} {
		p, err := parts.NextPart()
		require.NoError(t, err)
		require.Equal(t, want.header, p.Header.Get("Content-Range"))
		b, err := io.ReadAll(p)
		require.NoError(t, err)
		require.Equal(t, want.body, string(b))
	}
	_, err = parts.NextPart()
	require.ErrorIs(t, err, io.EOF)
}

func TestConditionsOnBlobs(t *testing.T) {
	g := newRegistry(t)
	d := g.blob("a", "0123456789")
	path, tag := "/v2/a/blobs/"+d.String(), `"`+d.String()+`"`
	other := `"` + digest.FromString("other").String() + `"`
	for _, test := range []struct {
		name, value string
		status      int
	}{
		{"If-None-Match", tag, 304},
		{"If-None-Match", "W/" + tag, 304},
		{"If-None-Match", d.String(), 304},
		{"If-None-Match", other + " , " + tag, 304},
		{"If-None-Match", "*", 304},
		{"If-None-Match", other, 200},
		{"If-None-Match", `"*"`, 200},
		{"If-None-Match", "", 200},
		{"If-Match", tag, 200},
		{"If-Match", other + "," + tag, 200},
		{"If-Match", "*", 200},
		{"If-Match", other, 412},
		{"If-Match", "W/" + tag, 412},
	} {
		for _, method := range []string{"GET", "HEAD"} {
			a := g.do(method, path, nil, test.name, test.value)
			require.Equal(t, test.status, a.StatusCode, test.name+": "+test.value)
			if test.status == 304 {
				require.Empty(t, a.Content)
				require.Equal(t, tag, a.Header.Get("ETag"))
			}
		}
	}
	for value, status := range map[string]int{tag: 206, other: 200, "W/" + tag: 200, "Wed, 21 Oct 2015 07:28:00 GMT": 200} {
		require.Equal(t, status, g.do("GET", path, nil, "Range", "bytes=0-1", "If-Range", value).StatusCode, value)
	}
	require.Equal(t, http.StatusNotFound, g.do("GET", "/v2/b/blobs/"+d.String(), nil, "If-None-Match", "*").StatusCode)
}

func TestContentThatCannotBeRead(t *testing.T) {
	g := newRegistry(t)
	content := strings.Repeat("x", 300000)
	path := "/v2/a/blobs/" + g.blob("a", content).String()

	g.store.readErr = errUnreachable // a failure before the first byte gives an error response
	a := g.do("GET", path, nil, "Range", "bytes=5-")
	g.refuses(a, http.StatusServiceUnavailable, "UNAVAILABLE")
	for _, key := range []string{"Content-Range", "ETag", "Cache-Control", "Accept-Ranges", "Docker-Content-Digest", "Content-Disposition"} {
		require.Empty(t, a.Header.Get(key), key)
	}
	for _, header := range []string{"", "bytes=5-", "bytes=5-200000", "bytes=0-9,100-200000"} {
		g.store.read, g.store.readMax = 0, 100000 // a failure in the middle closes the connection
		got, err := g.Try("GET", path, nil, "Range", header)
		require.Error(t, err)
		require.NotNil(t, got.Response, "the header arrives")
		require.NotContains(t, got.Text(), "error")
	}
	require.Contains(t, g.log.String(), "incomplete response")

	g.store.readErr, g.store.read, g.store.readMax = errors.New("a bug"), 0, 0
	g.refuses(g.do("GET", path, nil), http.StatusInternalServerError, "UNKNOWN")
	require.NotContains(t, g.do("GET", path, nil).Text(), "a bug")
	require.Contains(t, g.log.String(), "a bug")
}

func FuzzParseRange(f *testing.F) {
	for _, s := range []string{"bytes=0-1", "bytes=-5", "bytes=5-", "bytes=0-1,5-6", "x=1", "bytes=99999999999999999999-"} {
		f.Add(s, int64(100))
	}
	f.Fuzz(func(t *testing.T, header string, size int64) {
		if size < 0 {
			return
		}
		spans, open, err := parseRange(header, size)
		require.True(t, err == nil || len(spans) == 0)
		require.True(t, !open || len(spans) == 1)
		require.LessOrEqual(t, len(spans), maxSpans)
		sum := int64(0)
		for _, s := range spans {
			require.GreaterOrEqual(t, s.start, int64(0))
			require.Greater(t, s.length, int64(0))
			require.LessOrEqual(t, s.length, size-s.start)
			sum += s.length
		}
		require.LessOrEqual(t, sum, size)
	})
}

func TestBlobLocationForOllama(t *testing.T) {
	g := newRegistry(t)
	path := "/v2/ai/tiny/blobs/" + g.blob("ai/tiny", "weights").String()
	a := g.Expect(http.StatusOK, "GET", path, nil, "User-Agent", "ollama/0.24.0 (amd64 linux) Go/go1.26.3")
	require.Equal(t, g.url+path+"?parts=all", g.resolve(a))
	g.Expect(http.StatusPartialContent, "GET", path+"?parts=all", nil, "Range", "bytes=1-2")
	require.Empty(t, g.do("GET", path, nil).Header.Get("Location"))
}

func TestMissingPrefixIsExplained(t *testing.T) {
	g := newRegistry(t, func(opt *Options) { opt.Prefix = "/registry/" })
	for _, path := range []string{"/v2", "/v2/", "/v2/app/tags/list"} {
		a := g.do("GET", path, nil)
		g.refuses(a, http.StatusNotFound, "UNSUPPORTED")
		require.Contains(t, a.Text(), "the API is at /registry/v2/")
	}
}
