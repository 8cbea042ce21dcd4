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
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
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
	require.Contains(t, pushes[0], `"from":"staging"`)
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

// An imported repository can have indexes whose entries are missing.
func TestCopyOfIncompleteIndexes(t *testing.T) {
	t.Parallel()
	r := configFile{}.start(t)
	c, store := clientAs(t, r.url, ""), servertest.Images(t, r.Storage())
	importIndex := func(tag string, children ...registrytest.Manifest) {
		_, err := store.PutManifest(t.Context(), "old", images.PutManifest{Content: registrytest.Index(children...).Content, Tags: []string{tag}, Imported: true})
		require.NoError(t, err)
	}
	image := c.Push("old", registrytest.Image("one"), "1")
	kept := c.Push("old", registrytest.Referrer(image, "text/plain", registrytest.Layer("kept")))
	importIndex(images.DigestTag(image.Digest), kept, registrytest.Referrer(image, "text/plain", registrytest.Layer("deleted")))
	require.Contains(t, c.PostJSON(http.StatusOK, "/ui/copy", `{"source": "old:1", "destination": "new"}`).Text(), "was skipped")
	c.Pull("new", string(kept.Digest), kept)
	require.Equal(t, http.StatusNotFound, c.Status("GET", "/v2/new/manifests/"+images.DigestTag(image.Digest)))

	importIndex("saved", image, registrytest.ImageFor("arm64", registrytest.Layer("absent")))
	require.Contains(t, c.PostJSON(http.StatusNotFound, "/ui/copy", `{"source": "old:saved", "destination": "new"}`).Text(), "linux/arm64")
}

// The rule serves the images that predate the first scan, and a promotion must not change that.
func TestWaitingCopyDisturbsNothing(t *testing.T) {
	t.Parallel()
	r := configFile{more: `policy: {access: [{name: all, repositories: ["**"], push: [anonymous]}], pull: [{name: scanned, repositories: [prod], severity: critical, grace: 720h, requirescan: false, mode: enforce}]}`}.start(t)
	c, results := clientAs(t, r.url, ""), scans.New(servertest.Images(t, r.Storage()))
	storeScan := func(repository string, image registrytest.Manifest, findings ...scan.Finding) {
		_, err := results.Put(t.Context(), repository, image.Digest, &scan.Report{Scanner: "test 1", Findings: findings})
		require.NoError(t, err)
	}
	shared, changed := registrytest.ImageFor("arm64", registrytest.Layer("shared")), registrytest.Image("new")
	served := c.Push("prod", registrytest.Index(registrytest.Image("old"), shared), "stable")
	single := c.Push("staging", registrytest.Image("single"), "single")
	next := c.Push("staging", registrytest.Index(changed, shared), "stable")
	storeScan("staging", single)

	require.Contains(t, c.PostJSON(http.StatusOK, "/ui/copy", `{"source": "staging:single", "destination": "prod"}`).Text(), "has not been scanned yet")
	request := fmt.Sprintf(`{"source": "staging:stable@%s", "destination": "prod", "if_accepted": true}`, next.Digest)
	c.PostJSON(http.StatusAccepted, "/ui/copy", request)
	c.Pull("prod", "stable", served)

	// The repetition does not even read the source, which would be an event.
	require.NoError(t, imagestest.DeleteTag(t.Context(), servertest.Images(t, r.Storage()), "staging", "stable", ""))
	c.Push("staging", registrytest.Referrer(next, "text/plain", registrytest.Layer("late")))
	waiting := registrytest.Decode[ops.Copied](t, c.PostJSON(http.StatusAccepted, "/ui/copy", request).Content)
	require.Zero(t, waiting.Platforms+waiting.Attachments)

	storeScan("prod", changed, scan.Finding{ID: "CVE-2026-1000", Severity: scan.Critical, Package: "lodash", Version: "1", Fix: "2"})
	copied := registrytest.Decode[ops.Copied](t, c.PostJSON(http.StatusOK, "/ui/copy", request).Content)
	require.Contains(t, copied.Upcoming, "CVE-2026-1000")
	require.Equal(t, 1, copied.Attachments)
	require.Equal(t, served.Digest, copied.Previous)
	c.Pull("prod", "stable", next)
}

func TestCopyThatCannotFitUsesNoQuota(t *testing.T) {
	t.Parallel()
	r := configFile{audit: true, more: `policy: {quotas: [{name: small, repositories: [prod], bytes: 12KiB}]}`}.start(t)
	c := clientAs(t, r.url, "")
	layer := func(letter string) registrytest.Blob { return registrytest.Layer(strings.Repeat(letter, 5000)) }
	c.Push("staging", registrytest.ImageFor("amd64", layer("a"), layer("b"), layer("c")), "1")
	require.Contains(t, c.PostJSON(http.StatusOK, "/ui/copy", `{"source": "staging:1", "destination": "prod", "dry_run": true}`).Text(), "quota exceeded")
	require.Contains(t, c.PostJSON(http.StatusConflict, "/ui/copy", `{"source": "staging:1", "destination": "prod"}`).Text(), "quota exceeded")
	c.Push("prod", registrytest.ImageFor("amd64", layer("d"), layer("e")), "2")
	requireSoon(t, func() bool { return strings.Contains(filetest.Read(t, r.audit), `"tags":["2"]`) }, "the audit log has the push")
	require.Len(t, regexp.MustCompile(`"action":"push","denied":true.*"repository":"prod".*quota exceeded`).FindAllString(filetest.Read(t, r.audit), -1), 1)
}

func TestWaitNeedsAScanByDefault(t *testing.T) {
	t.Parallel()
	r := configFile{more: `policy: {access: [{name: all, repositories: ["**"], push: [anonymous]}], pull: [
		{name: gate, repositories: [prod], severity: critical, grace: 0d, mode: enforce}]}`}.start(t)
	c := clientAs(t, r.url, "")
	c.Push("staging", registrytest.Image("new"), "1")
	c.PostJSON(http.StatusAccepted, "/ui/copy", `{"source": "staging:1", "destination": "prod", "if_accepted": true}`)
	c.Expect(http.StatusNotFound, "GET", "/v2/prod/manifests/1", nil)
}

func TestCopyRefusesTheRegistrysOwnAddress(t *testing.T) {
	t.Parallel()
	c := clientAs(t, configFile{}.start(t).url, "")
	c.Push("staging", registrytest.Image("new"), "1")
	require.Contains(t, c.PostJSON(http.StatusBadRequest, "/ui/copy", `{"source": "staging:1", "destination": "127.0.0.1/prod"}`).Text(), "write prod instead")
}

func TestWaitWarnsIfNothingWasEverScanned(t *testing.T) {
	t.Parallel()
	r := configFile{more: `policy: {access: [{name: all, repositories: ["**"], push: [anonymous]}], pull: [
		{name: gate, repositories: [prod], severity: critical, grace: 0d, requirescan: false, mode: enforce},
		{name: trial, repositories: [prod, test], severity: high, grace: 0d, mode: report}]}`}.start(t)
	c := clientAs(t, r.url, "")
	image := c.Push("staging", registrytest.Image("new"), "1")
	notesOf := func(destination string) string {
		request := fmt.Sprintf(`{"source": "staging:1", "destination": %q, "if_accepted": true}`, destination)
		return strings.Join(registrytest.Decode[ops.Copied](t, c.PostJSON(http.StatusOK, "/ui/copy", request).Content).Notes, "\n")
	}
	require.Regexp(t, `^the pull rule "gate" has checked no severity.*$`, notesOf("prod"))
	c.Pull("prod", "1", image)
	require.Empty(t, notesOf("test"))
	_, err := scans.New(servertest.Images(t, r.Storage())).Put(t.Context(), "prod", image.Digest, &scan.Report{Scanner: "test 1"})
	require.NoError(t, err)
	require.Empty(t, notesOf("prod:2"))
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
