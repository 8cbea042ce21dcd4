//go:build full

package driver_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distribution/distribution/v3/configuration"
	"github.com/distribution/distribution/v3/registry/handlers"
	"github.com/distribution/distribution/v3/registry/storage/driver/factory"
	"github.com/opencontainers/go-digest"
	"github.com/sirupsen/logrus"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// app is Distribution's registry with this driver, and an HTTP client for it.
type app struct {
	t *testing.T
	*httptest.Server
	serving *atomic.Int32 // the number of requests in progress
}

func serve(t *testing.T, c *ellipticstest.Cluster, parameters map[string]any) *app {
	t.Helper()
	logrus.SetOutput(io.Discard)
	elliptics := configuration.Parameters{"nodes": c.Remotes(), "waittimeout": waitTimeout}
	maps.Copy(elliptics, parameters)
	config := &configuration.Configuration{
		Storage: configuration.Storage{
			"elliptics":   elliptics,
			"delete":      {"enabled": true},
			"maintenance": {"uploadpurging": map[any]any{"enabled": false}},
		},
		Catalog: configuration.Catalog{MaxEntries: 1000},
		Tags:    configuration.Tags{MaxTags: 1000},
	}
	config.HTTP.Secret = "the same in all registries of a test"
	handler := handlers.NewApp(context.Background(), config)
	a := &app{t: t, serving: new(atomic.Int32)}
	a.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.serving.Add(1)
		defer a.serving.Add(-1)
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		a.Close()
		require.NoError(t, handler.Shutdown())
	})
	require.Eventually(t, func() bool { return a.do("GET", "/v2/_catalog", nil).StatusCode == http.StatusOK },
		20*time.Second, 5*time.Millisecond, "the cluster was not reached")
	return a
}

// do sends a request and reads the whole response.
func (a *app) do(method, path string, body io.Reader) registrytest.Response {
	a.t.Helper()
	// Closing any test server can abort the requests of the default client.
	r, err := registrytest.New(a.t, a.URL).Via(a.Client()).Try(method, path, body)
	require.NoError(a.t, err)
	return r
}

// begin starts an upload and returns its location.
func (a *app) begin(repository string) string {
	a.t.Helper()
	resp := a.do("POST", "/v2/"+repository+"/blobs/uploads/", nil)
	require.Equal(a.t, http.StatusAccepted, resp.StatusCode)
	return resp.Header.Get("Location")
}

// finish completes an upload and returns the HTTP status.
func (a *app) finish(location string, d digest.Digest) int {
	a.t.Helper()
	u, err := url.Parse(location)
	require.NoError(a.t, err)
	q := u.Query()
	q.Set("digest", d.String())
	u.RawQuery = q.Encode()
	return a.do("PUT", u.String(), nil).StatusCode
}

// pages reads all pages of a listing.
func (a *app) pages(path, field string) (pages [][]string) {
	a.t.Helper()
	for path != "" {
		resp := a.do("GET", path, nil)
		require.Equal(a.t, http.StatusOK, resp.StatusCode)
		var page map[string]any
		require.NoError(a.t, json.Unmarshal(resp.Content, &page))
		var names []string
		list, _ := page[field].([]any)
		for _, name := range list {
			names = append(names, name.(string))
		}
		pages = append(pages, names)
		require.Less(a.t, len(pages), 100, "endless pages")
		path, _, _ = strings.Cut(strings.TrimPrefix(resp.Header.Get("Link"), "<"), ">")
	}
	return pages
}

// The catalog contains each repository exactly once, with any page size. With Distribution's other
// drivers, nested repositories cause panics or endless loops.
func TestCatalogInPages(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	t.Parallel()
	c := ellipticstest.Start(t)
	d := open(t, c, nil)
	a := serve(t, c, nil)
	require.Equal(t, [][]string{nil}, a.pages("/v2/_catalog?n=5", "repositories"), "an empty registry")

	repositories := []string{"a", "a/x", "a/y", "a/z", "a/0", "a/x/deep/er", "a-b", "a-b/c", "a.b", "b", "foo", "x/y/z"}
	for _, r := range repositories {
		dir := "/docker/registry/v2/repositories/" + r
		put(t, d, dir+"/_manifests/revisions/sha256/"+strings.Repeat("0", 64)+"/link", dir+"/_manifests/tags/1/current/link",
			dir+"/_layers/sha256/"+strings.Repeat("1", 64)+"/link", dir+"/_uploads/01890a5d-ac96-774b-bcce-b302099a8001/startedat")
	}
	put(t, d, "/docker/registry/v2/repositories/empty/_layers/x") // not a repository, because it has no manifests
	all := slices.Concat(a.pages("/v2/_catalog", "repositories")...)
	require.ElementsMatch(t, repositories, all)
	for n := 1; n <= len(all)+1; n++ {
		pages := a.pages(fmt.Sprintf("/v2/_catalog?n=%d", n), "repositories")
		require.Equal(t, all, slices.Concat(pages...), "pages of %d", n)
	}
	for i, last := range all {
		path := "/v2/_catalog?n=1000&last=" + url.QueryEscape(last)
		require.Equal(t, all[i+1:], append([]string{}, slices.Concat(a.pages(path, "repositories")...)...), "after %s", last)
		// The next page starts after the last repository of the previous page, even if that
		// repository was deleted in between.
		require.NoError(t, d.Delete(context.Background(), "/docker/registry/v2/repositories/"+last+"/_manifests"))
		require.Equal(t, all[i+1:], append([]string{}, slices.Concat(a.pages(path, "repositories")...)...), "after %s, which is gone", last)
		put(t, d, "/docker/registry/v2/repositories/"+last+"/_manifests/tags/1/current/link")
	}
	for _, last := range []string{"zzz", "a/zz", "../../../x", "a//b", "/"} { // invalid values must neither panic nor loop
		a.pages("/v2/_catalog?n=2&last="+url.QueryEscape(last), "repositories")
	}
}

func TestTagsInPages(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	d := open(t, c, nil)
	a := serve(t, c, nil)
	require.Equal(t, http.StatusNotFound, a.do("GET", "/v2/unknown/tags/list", nil).StatusCode)
	tags := []string{"1.0", "1.0-rc", "1.0.1", "10", "A", "_", "a", "latest"}
	for _, tag := range tags {
		put(t, d, "/docker/registry/v2/repositories/hello/_manifests/tags/"+tag+"/current/link",
			"/docker/registry/v2/repositories/hello/_manifests/tags/"+tag+"/index/sha256/"+strings.Repeat("0", 64)+"/link")
	}
	slices.Sort(tags)
	for n := 1; n <= len(tags)+1; n++ {
		require.Equal(t, tags, slices.Concat(a.pages(fmt.Sprintf("/v2/hello/tags/list?n=%d", n), "tags")...), "pages of %d", n)
	}
}

// A client disconnects during a PATCH, requests the status of the upload, and resumes it at another
// registry of the same cluster.
func TestResumeAfterHangUp(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	first, second := serve(t, c, smallChunks), serve(t, c, smallChunks)
	content := random(1, 1_000_000)
	location, err := url.Parse(first.begin("hello"))
	require.NoError(t, err)
	conn, err := net.Dial("tcp", location.Host)
	require.NoError(t, err)
	_, err = fmt.Fprintf(conn, "PATCH %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", location.RequestURI(), location.Host, len(content))
	require.NoError(t, err)
	const sent = 300_000
	write(t, conn, content[:sent])
	require.NoError(t, conn.Close())

	status := second.URL + location.Path
	var resp registrytest.Response
	require.Eventually(t, func() bool {
		resp = second.do("GET", status, nil)
		require.Equal(t, http.StatusNoContent, resp.StatusCode)
		return resp.Header.Get("Range") == fmt.Sprintf("0-%d", sent-1)
	}, 20*time.Second, 5*time.Millisecond, "the data that the client sent is lost")
	// Wait until the first PATCH has ended. Distribution lets both requests write to the same
	// upload, and the request that closes the upload last would overwrite the other.
	require.Eventually(t, func() bool { return first.serving.Load() == 0 }, 20*time.Second, time.Millisecond)
	resp = second.do("PATCH", resp.Header.Get("Location"), bytes.NewReader(content[sent:]))
	require.Equal(t, http.StatusAccepted, resp.StatusCode)
	require.Equal(t, http.StatusCreated, second.finish(resp.Header.Get("Location"), digest.FromBytes(content)))
	resp = first.do("GET", "/v2/hello/blobs/"+digest.FromBytes(content).String(), nil)
	require.True(t, bytes.Equal(content, resp.Content))
}

func TestPollsWhileAPatchRuns(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	first, second := serve(t, c, smallChunks), serve(t, c, smallChunks)
	content := random(1, 1_000_000)
	location := first.begin("hello")
	body, feed := io.Pipe()
	patched := make(chan registrytest.Response, 1)
	go func() { patched <- first.do("PATCH", location, body) }()
	for i := range 10 {
		write(t, feed, content[i*100_000:(i+1)*100_000])
		for _, a := range []*app{first, second} {
			u, err := url.Parse(location)
			require.NoError(t, err)
			resp := a.do("GET", a.URL+u.Path, nil)
			require.Equal(t, http.StatusNoContent, resp.StatusCode)
			require.Equal(t, "0-0", resp.Header.Get("Range"))
		}
	}
	require.NoError(t, feed.Close())
	resp := <-patched
	require.Equal(t, http.StatusAccepted, resp.StatusCode)
	require.Equal(t, http.StatusCreated, first.finish(resp.Header.Get("Location"), digest.FromBytes(content)))
}

// However an upload ends, none of its files remain. This includes the files that the registry
// writes after the upload has ended.
func TestUploadsLeaveNoFiles(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	d := open(t, c, nil)
	a := serve(t, c, smallChunks)
	content := random(1, 200_000)
	for name, end := range map[string]func(location string){
		"finished": func(location string) {
			require.Equal(t, http.StatusCreated, a.finish(location, digest.FromBytes(content)))
		},
		"finished twice": func(location string) { // the blob exists already
			require.Equal(t, http.StatusCreated, a.finish(location, digest.FromBytes(content)))
		},
		"wrong digest": func(location string) {
			require.Equal(t, http.StatusBadRequest, a.finish(location, digest.FromString("something else")))
		},
		"cancelled": func(location string) {
			require.Equal(t, http.StatusNoContent, a.do("DELETE", location, nil).StatusCode)
			require.Equal(t, http.StatusNotFound, a.do("DELETE", location, nil).StatusCode)
			require.Equal(t, http.StatusNotFound, a.finish(location, digest.FromBytes(content)))
		},
	} {
		t.Run(name, func(t *testing.T) {
			resp := a.do("PATCH", a.begin("hello"), bytes.NewReader(content))
			require.Equal(t, http.StatusAccepted, resp.StatusCode)
			end(resp.Header.Get("Location"))
			require.Empty(t, listOf(t, d, uploadsOfHello))
		})
	}
}

// The factory recognizes a registry by the context that Distribution passes. If a release of
// Distribution passes another one, its registries would need all groups.
func TestFactorySelectsTheMode(t *testing.T) {
	require.Equal(t, driver.Serve, newHost(t).mode)

	c := ellipticstest.Start(t, 1, 2, 3)
	parameters := map[string]any{"nodes": c.Remotes(), "groups": "1 2 3", "waittimeout": waitTimeout}
	registry := open(t, c, parameters)
	require.Equal(t, driver.Serve, registry.Mode())
	collector, err := factory.Create(t.Context(), driver.Name, parameters)
	require.NoError(t, err)
	defer collector.(*driver.Driver).Close()
	require.Equal(t, driver.Collect, collector.(*driver.Driver).Mode())
}
