package mirror_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// A pulled image is cached. A second pull queries upstream only for the tag, and also works if
// upstream is unreachable.
func TestPullOnce(t *testing.T) {
	o := newOrigin(t)
	layer := imagestest.Random(3<<20, 1)
	d, l := o.image(t, "team/app:v1", layer)
	m := newMirror(t, o.url)
	pull := func() {
		t.Helper()
		a := m.do("GET", "team/app/manifests/v1")
		require.NoError(t, a.err)
		require.Equal(t, d.String(), a.Header.Get("Docker-Content-Digest"), string(a.body))
		m.gets("team/app/manifests/"+d.String(), a.body)
		m.gets("team/app/blobs/"+l.Digest.String(), layer)
	}
	pull()
	blob := "team/app/blobs/" + l.Digest.String()
	require.Equal(t, []string{"GET team/app/manifests/v1", "GET " + blob}, o.takeRequests())
	pull()
	require.Equal(t, []string{"HEAD team/app/manifests/v1"}, o.takeRequests())
	o.setFault(dropsConnection)
	pull()
	require.NotEmpty(t, o.takeRequests()) // The transport repeats the request on each idle connection.
	pull()
	require.Empty(t, o.takeRequests(), "an unreachable upstream is not queried repeatedly")
	require.Positive(t, m.Stats().Stale)
	m.refused("team/app/manifests/v2", http.StatusBadGateway, "UNAVAILABLE")
	m.refused("team/app/blobs/"+digest.FromString("other").String(), http.StatusBadGateway, "UNAVAILABLE")
	m.refused("other/tags/list", http.StatusBadGateway, "UNAVAILABLE")
}

func TestTagMoves(t *testing.T) {
	o := newOrigin(t)
	m := newMirror(t, o.url)
	for i := range 3 {
		d, _ := o.image(t, "app:latest", imagestest.Random(100, uint64(i)))
		require.Equal(t, d.String(), m.do("HEAD", "app/manifests/latest").Header.Get("Docker-Content-Digest"))
		o.setFault(dropsConnection)
		require.Equal(t, d.String(), m.do("GET", "app/manifests/latest").Header.Get("Docker-Content-Digest"))
		o.setFault(nil)
		time.Sleep(time.Millisecond)
		m.ClearBackoffs()
	}
}

// A tag that upstream cannot resolve does not delay other tags.
func TestABrokenTag(t *testing.T) {
	o := newOrigin(t)
	m := newMirror(t, o.url)
	first, _ := o.image(t, "app:broken", []byte("1"))
	o.image(t, "app:fine", []byte("1"))
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/broken").StatusCode)
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/fine").StatusCode)
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/broken") {
			w.WriteHeader(http.StatusInternalServerError)
			return true
		}
		return false
	})
	for i := range 3 {
		now, _ := o.image(t, "app:fine", []byte{byte(i)})
		require.Equal(t, first.String(), m.do("GET", "app/manifests/broken").Header.Get("Docker-Content-Digest"))
		require.Equal(t, now.String(), m.do("GET", "app/manifests/fine").Header.Get("Docker-Content-Digest"))
	}
}

// A proxy in front of a dead registry also answers 404. That must not be treated as a deletion
// upstream.
func TestProxy404IsNotDeletion(t *testing.T) {
	o := newOrigin(t)
	d, l := o.image(t, "app:v1", []byte("x"))
	m := newMirror(t, o.url)
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/v1").StatusCode)
	m.gets("app/blobs/"+l.Digest.String(), []byte("x"))
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		http.NotFound(w, r)
		return true
	})
	for range 2 {
		require.Equal(t, d.String(), m.do("GET", "app/manifests/v1").Header.Get("Docker-Content-Digest"))
		m.ClearBackoffs()
	}
	m.refused("app/referrers/"+d.String(), http.StatusBadGateway, "UNAVAILABLE")
	m.refused("app/manifests/v2", http.StatusBadGateway, "UNAVAILABLE")
}

// Some registries answer HEAD with 405.
func TestWithoutHEAD(t *testing.T) {
	o := newOrigin(t)
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodHead {
			w.WriteHeader(http.StatusMethodNotAllowed)
		}
		return r.Method == http.MethodHead
	})
	m := newMirror(t, o.url)
	for i := range 2 {
		layer := imagestest.Random(3<<20, uint64(i))
		now, l := o.image(t, "app:latest", layer)
		require.Equal(t, now.String(), m.do("GET", "app/manifests/latest").Header.Get("Docker-Content-Digest"))
		m.gets("app/blobs/"+l.Digest.String(), layer)
	}
}

// Upstream's error message is passed on to clients.
func TestUpstreamErrorMessages(t *testing.T) {
	o := newOrigin(t)
	m := newMirror(t, o.url)
	for _, c := range []struct {
		status int
		header string
		want   int
		code   string
	}{
		{401, "", 403, "DENIED"},
		{403, "", 403, "DENIED"},
		{429, "7", 429, "TOOMANYREQUESTS"},
		{500, "", 502, "UNAVAILABLE"},
		{502, "", 502, "UNAVAILABLE"},
		{503, "9", 503, "UNAVAILABLE"},
		{302, "", 502, "UNAVAILABLE"}, // without a Location
	} {
		o.setFault(func(w http.ResponseWriter, _ *http.Request) bool {
			if c.header != "" {
				w.Header().Set("Retry-After", c.header)
			}
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, `{"errors":[{"code":"X","message":"the reason"}]}`)
			return true
		})
		for _, path := range []string{"app/manifests/latest", "app/manifests/" + digest.FromString("x").String(), "app/blobs/" + digest.FromString("x").String(), "app/tags/list"} {
			m.ClearBackoffs()
			a := m.refused(path, c.want, c.code)
			require.Equal(t, c.header, a.Header.Get("Retry-After"), "%d %s", c.status, path)
		}
	}
	o.setFault(nil)
	m.ClearBackoffs()
	m.refused("app/manifests/latest", http.StatusNotFound, "MANIFEST_UNKNOWN")
	m.refused("app/manifests/"+digest.FromString("x").String(), http.StatusNotFound, "MANIFEST_UNKNOWN")
	m.refused("app/blobs/"+digest.FromString("x").String(), http.StatusNotFound, "BLOB_UNKNOWN")
	m.refused("app/tags/list", http.StatusNotFound, "NAME_UNKNOWN")
	require.Equal(t, http.StatusMethodNotAllowed, m.do("POST", "app/blobs/uploads/").StatusCode)
	require.Equal(t, http.StatusMethodNotAllowed, m.do("PUT", "app/manifests/latest").StatusCode)
}

// An error page that arrives after the blob's size is known is not stored as blob content.
func TestErrorPageIsNotStoredAsBlob(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	l := o.blob(t, "app", imagestest.Random(2<<20, 1))
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodGet {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		return r.Method == http.MethodGet
	})
	a := newMirror(t, o.url).refused("app/blobs/"+l.Digest.String(), http.StatusServiceUnavailable, "UNAVAILABLE")
	require.Equal(t, int64(len(a.body)), a.ContentLength)
	require.Empty(t, a.Header.Get("Docker-Content-Digest"))
	require.Empty(t, a.Header.Get("Cache-Control"))
}

// An upstream that accepts connections but never responds does not block pulls of cached images.
func TestUpstreamTimeout(t *testing.T) {
	t.Parallel()
	o := newOrigin(t)
	layer := imagestest.Random(100, 1)
	d, l := o.image(t, "app:v1", layer)
	m := newMirror(t, o.url)
	m.gets("app/blobs/"+l.Digest.String(), layer)
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/v1").StatusCode)
	o.setFault(func(_ http.ResponseWriter, r *http.Request) bool {
		<-r.Context().Done()
		return true
	})
	m.SetKnownTagTimeout(10 * time.Millisecond)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	now, err := m.Tagged(ctx, "app", "v1")
	require.NoError(t, err)
	require.Equal(t, d, now.Digest)
	m.gets("app/blobs/"+l.Digest.String(), layer)
}

// A blob is fetched once for any number of clients, and a client that stops reading does not block
// the other clients.
func TestManyClientsOneDownload(t *testing.T) {
	longtest.SkipConcurrent(t)
	t.Parallel()
	o := newOrigin(t)
	layer := imagestest.Random(10<<20, 1)
	l := o.blob(t, "app", layer)
	m := newMirror(t, o.url)
	lazy, err := m.client.Get(m.url + "/v2/app/blobs/" + l.Digest.String())
	require.NoError(t, err)
	defer lazy.Body.Close()
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			a := m.do("GET", "app/blobs/"+l.Digest.String())
			if a.err != nil || !bytes.Equal(a.body, layer) {
				t.Errorf("%d bytes, error %v", len(a.body), a.err)
			}
		})
	}
	wg.Wait()
	requests := o.takeRequests()
	require.Len(t, slices.DeleteFunc(requests, func(r string) bool { return strings.HasPrefix(r, "HEAD") }), 1)
}

// A HEAD downloads nothing. A range far into a blob is answered without waiting for the whole
// download. A blob cached for another repository is served locally.
func TestNoMoreThanNeeded(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	o := newOrigin(t)
	layer := imagestest.Random(11<<20, 1) // the last two MiB are more than maxWaitAhead from the start
	l := o.blob(t, "app", layer)
	o.blob(t, "other", layer)
	m := newMirror(t, o.url)
	var asked []string // the Range headers that upstream received
	blob := "app/blobs/" + l.Digest.String()
	require.Equal(t, int64(len(layer)), m.do("HEAD", blob).ContentLength)
	require.Equal(t, []string{"HEAD " + blob}, o.takeRequests())
	download := make(chan struct{})
	o.setFault(func(w http.ResponseWriter, r *http.Request) bool {
		if part := r.Header.Get("Range"); part != "" {
			asked = append(asked, part)
		} else if r.Method == http.MethodGet { // hold the download back, so that the ranges stay far ahead of it
			return sendsLate(w, r, layer, download)
		}
		return false
	})
	end, middle := fmt.Sprintf("bytes=%d-", 10<<20), fmt.Sprintf("bytes=%d-%d", 9<<20, 10<<20-1)
	m.gets(blob, layer[10<<20:], "Range", end)
	m.gets(blob, layer[9<<20:10<<20], "Range", middle)
	close(download)
	m.gets(blob, layer[:10], "Range", "bytes=0-9")
	m.gets(blob, layer)
	require.Equal(t, []string{end, middle}, asked)
	o.takeRequests()
	m.gets("other/blobs/"+l.Digest.String(), layer)
	require.Equal(t, []string{"HEAD other/blobs/" + l.Digest.String()}, o.takeRequests())
	m.refused("third/blobs/"+l.Digest.String(), http.StatusNotFound, "BLOB_UNKNOWN")
}

func TestAddresses(t *testing.T) {
	for address, want := range map[string]string{
		"https://registry-1.docker.io": "registry-1.docker.io",
		"https://index.docker.io/v1/":  "registry-1.docker.io",
		"https://r.example.org/v2/":    "r.example.org",
		"http://r.example.org:5000/a":  "r.example.org:5000/a",
	} {
		require.Equal(t, want, remote.Origin(address))
	}
}

func TestLists(t *testing.T) {
	o := newOrigin(t)
	var tags []string
	for i := range 25 {
		tags = append(tags, "t"+strconv.Itoa(i))
		o.image(t, "app:"+tags[i], []byte("x"))
	}
	slices.Sort(tags)
	subject, _ := o.image(t, "app:t0", []byte("x"))
	var referrers []digest.Digest
	for i := range 5 {
		d, _ := o.image(t, "app", []byte{byte(i)}, func(m *v1.Manifest) {
			m.Subject = &v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: subject, Size: 1}
			m.ArtifactType = "application/vnd.test." + strconv.Itoa(i%2)
		})
		referrers = append(referrers, d)
	}
	slices.Sort(referrers)
	m := newMirror(t, o.url)
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/t7").StatusCode)
	var got []string
	for path := "app/tags/list?n=10"; path != ""; {
		var page struct{ Tags []string }
		a := m.do("GET", path)
		require.NoError(t, json.Unmarshal(a.body, &page), string(a.body))
		got = append(got, page.Tags...)
		path, _, _ = strings.Cut(strings.TrimPrefix(a.Header.Get("Link"), "</v2/"), ">")
	}
	require.Equal(t, tags, got)
	list := func(query string) (found []digest.Digest) {
		var index v1.Index
		a := m.do("GET", "app/referrers/"+subject.String()+query)
		require.NoError(t, json.Unmarshal(a.body, &index), string(a.body))
		for _, r := range index.Manifests {
			found = append(found, r.Digest)
		}
		return found
	}
	require.Equal(t, referrers, list(""))
	require.Len(t, list("?artifactType=application/vnd.test.0"), 3)
	require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/"+referrers[1].String()).StatusCode)
	m.ClearLastList()
	o.setFault(dropsConnection)
	a := m.do("GET", "app/tags/list")
	require.JSONEq(t, `{"name":"app","tags":["t7"]}`, string(a.body), "only cached entries are listed")
	require.Regexp(t, `^299 - "the upstream registry .* closed the connection .*: the list has only the tags that were pulled here"$`, a.Header.Get("Warning"))
	a = m.do("GET", "app/tags/list?last=t7")
	require.JSONEq(t, `{"name":"app","tags":[]}`, string(a.body))
	require.Contains(t, a.Header.Get("Warning"), "was not contacted again")
	m.refused("other/tags/list", http.StatusBadGateway, "UNAVAILABLE")
	require.Equal(t, referrers[1:2], list(""), "only cached entries are listed")
	m.refused("app/referrers/"+referrers[0].String(), http.StatusBadGateway, "UNAVAILABLE")
}

// An upstream without the referrers API lists referrers under a tag.
func TestReferrersUnderATag(t *testing.T) {
	o := newOrigin(t)
	subject, _ := o.image(t, "app:v1", []byte("x"))
	signature, _ := o.image(t, "app", []byte("signature"))
	index := imagestest.Index(t, v1.Descriptor{MediaType: v1.MediaTypeImageManifest, Digest: signature, Size: 1})
	long := digest.SHA512.FromString("x")
	imagestest.Put(t, o.Store, "app", index, "sha256-"+subject.Encoded(), "sha512-"+long.Encoded()[:64])
	m := newMirror(t, o.url)
	for _, status := range []int{400, 404, 405, 406, 501} {
		o.setFault(on("/referrers/", respondsWith(status)))
		for _, d := range []digest.Digest{subject, long} {
			m.ClearLastList()
			require.Contains(t, string(m.do("GET", "app/referrers/"+d.String()).body), signature.String(), "%d", status)
		}
	}
}

// A mirror whose storage has failed proxies all requests to upstream.
func TestWithoutStorage(t *testing.T) {
	o := newOrigin(t)
	layer := imagestest.Random(2<<20, 1)
	_, l := o.image(t, "app:v1", layer)
	for name, c := range map[string]struct {
		change func(*mirror.Options)
		fault  func(uint32, string, string) (error, error)
	}{
		"unreachable": {func(*mirror.Options) {}, func(uint32, string, string) (error, error) { return io.ErrClosedPipe, nil }},
		"full": {func(*mirror.Options) {}, func(_ uint32, op, _ string) (error, error) {
			return map[string]error{"write": io.ErrShortWrite}[op], nil
		}},
		"read-only": {func(o *mirror.Options) { o.ReadOnly = true }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMirror(t, o.url, c.change)
			m.groups.SetFaults(c.fault, nil)
			defer m.groups.SetFaults(nil, nil)
			require.Equal(t, http.StatusOK, m.do("GET", "app/manifests/v1").StatusCode)
			m.gets("app/blobs/"+l.Digest.String(), layer)
			m.gets("app/blobs/"+l.Digest.String(), layer[5:8], "Range", "bytes=5-7")
		})
	}
}
