package server_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// Below a prefix too, a copy appears in the audit log and in webhooks as the caller's push.
func TestCopyIsAuditedAndNotified(t *testing.T) {
	t.Parallel()
	events := make(chan string, 100)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		events <- string(body)
	}))
	t.Cleanup(receiver.Close)
	r := configFile{http: "prefix: /registry/", audit: true, more: loginsOf(t, "alice") + fmt.Sprintf(`
notifications: {endpoints: [{name: test, url: %q, timeout: 1m}]}
policy: {immutable: [{name: releases, repositories: [release], tags: ["*"]}]}
`, receiver.URL)}.start(t)
	alice := clientAs(t, r.url+"/registry", "alice")
	image := alice.Push("staging", registrytest.Image("one"), "1")
	alice.Push("staging", registrytest.Image("two"), "2")

	alice.With("X-Forwarded-Host", "public.example").PostJSON(http.StatusOK, "/ui/copy", `{"source": "staging:1", "destination": "release"}`)
	alice.Pull("release", "1", image)
	refusal := alice.PostJSON(http.StatusConflict, "/ui/copy", `{"source": "staging:2", "destination": "release:1"}`)
	require.Contains(t, refusal.Text(), "is immutable")

	requireSoon(t, func() bool { return strings.Contains(filetest.Read(t, r.audit), "is immutable") }, "the audit log has the refusal")
	pushes := regexp.MustCompile(`"action":"push","user":"alice","client":"127.0.0.1","repository":"release".*`).FindAllString(filetest.Read(t, r.audit), -1)
	require.Len(t, pushes, 1)
	require.Contains(t, pushes[0], `"tags":["1"]`)
	var received string
	requireSoon(t, func() bool {
		for len(events) > 0 {
			event := <-events
			received += event
			if regexp.MustCompile(`(?s)"push".*"repository": ?"release".*"tag": ?"1".*"alice"`).MatchString(event) {
				return true
			}
		}
		return false
	}, "the webhook gets the push")
	require.Contains(t, received, "http://public.example/registry/v2/staging/manifests/", "the pull has the caller's address of the registry")
}

func TestCopyOfUnusualImages(t *testing.T) {
	t.Parallel()
	c := clientAs(t, configFile{}.start(t).url, "")
	copyOK := func(source, destination string) ops.Copied {
		t.Helper()
		response := postCopy(t, c, ops.CopyRequest{Source: source, Destination: destination})
		require.Equal(t, http.StatusOK, response.StatusCode, response.Text())
		return registrytest.Decode[ops.Copied](t, response.Content)
	}

	layer := c.PushBlob("cache", registrytest.Layer("a layer in an index, as BuildKit lists it"))
	cache := registrytest.JSON(v1.MediaTypeImageIndex, registrytest.IndexOf(layer))
	require.NoError(t, c.TryPutManifest("cache", "1", cache))
	copyOK("cache:1", "cache2")
	require.Equal(t, http.StatusOK, c.Status("HEAD", "/v2/cache2/blobs/"+string(layer.Digest)))

	empty := registrytest.EmptyIndex("long")
	long := digest.SHA512.FromBytes(empty.Content)
	require.NoError(t, c.TryPutManifest("long", string(long)+"?tag=1", empty.Blob))
	copyOK("long:1", "long2")
	require.Equal(t, string(long), c.Do("HEAD", "/v2/long2/manifests/1", nil).Header.Get("Docker-Content-Digest"))

	// "cosign copy" tags each image with its own digest. The platform's tag names the whole index.
	platform := registrytest.Image("platform")
	index := registrytest.Index(platform, registrytest.ImageFor("arm64", registrytest.Layer("other")))
	c.Push("loop", index, "1", images.DigestTag(index.Digest), images.DigestTag(platform.Digest))
	require.Equal(t, ops.Copied{Repository: "loop2", Digest: index.Digest, Platforms: 2}, copyOK("loop@"+index.Digest.Encoded()[:12], "loop2"))
	c.Pull("loop2", images.DigestTag(platform.Digest), index)

	// Repeating a copy adds the referrers that have arrived since, on several pages.
	for i := range 20 {
		c.Push("loop", registrytest.Referrer(index, "text/plain", registrytest.Layer(fmt.Sprint(i))))
	}
	require.Equal(t, 20, copyOK("loop:1", "loop2").Attachments)
	var referrers v1.Index
	c.GetJSON("/v2/loop2/referrers/"+string(index.Digest), &referrers)
	require.Len(t, referrers.Manifests, 20)
}

func TestCopyIsBounded(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := clientAs(t, configFile{}.start(t).url, "")
	for name, size := range map[string][2]int{"many": {1000, 1}, "large": {6, 3 << 20}} {
		children := make([]registrytest.Manifest, size[0])
		for i := range children {
			children[i] = registrytest.EmptyIndex(fmt.Sprint(i, strings.Repeat("x", size[1])))
		}
		c.Push(name, registrytest.Index(children...), "1")
		response := postCopy(t, c, ops.CopyRequest{Source: name + ":1", Destination: "copy"})
		require.Equal(t, http.StatusConflict, response.StatusCode)
		require.Contains(t, response.Text(), "exceed the limit")
		require.Equal(t, http.StatusNotFound, c.Status("GET", "/v2/copy/tags/list"))
	}
}
