package server_test

import (
	"bytes"
	"encoding/json"
	"net/http"
	"path"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

const storageIsFull = `the storage is full (0 of 1 groups answered, 1 needed); delete images, such as the untagged ones ` +
	`that /ui/space shows ("rm REPOSITORY --untagged"), and then run "garbage-collect --now"`

// requireUnavailable requires a 503 response that gives the reason and says when to retry.
func requireUnavailable(t *testing.T, resp registrytest.Response, reason string) {
	t.Helper()
	body := resp.Content
	require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode, "%s", body)
	require.Equal(t, "5", resp.Header.Get("Retry-After"))
	require.Contains(t, resp.Header.Get("Content-Type"), "application/json")
	var answer struct {
		Errors []struct{ Code, Message string }
	}
	require.NoError(t, json.Unmarshal(body, &answer), "%s", body)
	require.Len(t, answer.Errors, 1)
	require.Equal(t, "UNAVAILABLE", answer.Errors[0].Code)
	require.Equal(t, reason, answer.Errors[0].Message)
	require.NotContains(t, string(body), "127.0.0.1", "an address of the storage")
}

func TestStorageCannotBeReached(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t, 1, 2, 3)
	r := configFile{elliptics: onCluster(c, 1, 2, 3)}.start(t)
	content := random(100_000)
	blob := pushBlob(t, r.url, content)

	c.Stop(0) // clients do not notice the loss of a minority
	requireBlob(t, blob, content)
	pushBlob(t, r.url, random(100_000))

	location := startUpload(t, r.url)
	c.Stop(1)
	const reason = "the storage cannot be reached (1 of 3 groups answered, 2 needed)"
	for _, q := range []struct{ method, url string }{
		{"GET", blob},
		{"GET", r.url + "/v2/hello/manifests/latest"},
		{"GET", r.url + "/v2/hello/tags/list"},
		{"PATCH", location},
		{"DELETE", blob},
	} {
		resp := anonymous(t).Do(q.method, q.url, []byte("hello"))
		requireUnavailable(t, resp, reason)
	}
	b := anonymous(t).Expect(http.StatusServiceUnavailable, "HEAD", blob, nil).Content
	require.Empty(t, b)
	resp := anonymous(t).Do("GET", r.url+"/", nil)
	require.Equal(t, http.StatusOK, resp.StatusCode, "the process lives")

	c.Restart(1)
	requireSoon(t, func() bool {
		resp, err := anonymous(t).Try("GET", blob, nil)
		return err == nil && resp.StatusCode == http.StatusOK && bytes.Equal(content, resp.Content)
	}, "the registry did not recover")
	pushBlob(t, r.url, random(100_000))
}

// Client mistakes are never reported as an unavailable storage.
func TestMistakesAreNotUnavailable(t *testing.T) {
	t.Parallel()
	r := start(t, ellipticstest.Start(t))
	for url, code := range map[string]string{
		"/v2/hello/manifests/nosuchtag":                   "MANIFEST_UNKNOWN",
		"/v2/no/such/tags/list":                           "NAME_UNKNOWN",
		"/v2/hello/blobs/sha256:" + "00" + "11":           "",
		"/v2/hello/blobs/uploads/0000-not-an-upload-0000": "",
	} {
		resp := anonymous(t).Do("GET", r+url, nil)
		require.Less(t, resp.StatusCode, 500, "%s: %s", url, resp.Content)
		require.GreaterOrEqual(t, resp.StatusCode, 400, "%s: %s", url, resp.Content)
		require.Contains(t, resp.Text(), code)
		require.Empty(t, resp.Header.Get("Retry-After"))
	}
}

// For each reason that the storage refuses writes, the client is told the reason, existing images
// are served, and pushes work again afterwards.
func TestStorageTakesNoWrites(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	r := configFile{elliptics: onCluster(c)}.start(t)
	content := random(100_000)
	blob := pushBlob(t, r.url, content)
	for status, reason := range map[wire.Status]string{
		wire.ErrNoSpace:  storageIsFull,
		wire.ErrReadOnly: "the storage is read-only (0 of 1 groups answered, 1 needed)",
		wire.ErrAgain:    "the storage is busy, or stops (0 of 1 groups answered, 1 needed)",
		wire.ErrIO:       "the storage refuses (0 of 1 groups answered, 1 needed)",
	} {
		resp := anonymous(t).Do("POST", r.url+"/v2/hello/blobs/uploads/", nil)
		broken := c.Fail(0, wire.CmdWrite, -1, node.Fault{Status: status})
		resp = anonymous(t).Do("PATCH", resp.Header.Get("Location"), []byte("hello"))
		requireUnavailable(t, resp, reason)
		requireBlob(t, blob, content)
		broken.Stop()
		pushBlob(t, r.url, random(1000))
	}
}

// If the disk fills up in the middle of a layer, the client is told why, even though the first part
// was accepted.
func TestStorageFullDuringPush(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	r := configFile{elliptics: onCluster(c) + "chunksize: 64KiB"}.start(t)
	location := startUpload(t, r.url)
	full := c.FailIf(0, -1, node.Fault{Status: wire.ErrNoSpace}, func(h wire.Header) bool {
		return h.Command == wire.CmdWrite && h.Size > 64<<10
	})
	resp := anonymous(t).Do("PATCH", location, random(1<<20))
	requireUnavailable(t, resp, storageIsFull)
	require.NotZero(t, full.Hits())
	full.Stop()
	pushBlob(t, r.url, random(1<<20))
}

// An upload part that fits into the writer's buffer is stored only when the handler closes the
// writer. If closing the writer fails, the part must not be acknowledged.
func TestStorageFullAtTheEndOfAPart(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	r := configFile{elliptics: onCluster(c)}.start(t)
	for _, size := range []int{10_000, 500_000} {
		location := startUpload(t, r.url)
		full := c.Fail(0, wire.CmdWrite, -1, node.Fault{Status: wire.ErrNoSpace})
		resp := anonymous(t).Do("PATCH", location, random(size))
		requireUnavailable(t, resp, storageIsFull)
		full.Stop()
		resp = anonymous(t).Do("GET", location, nil)
		require.Equal(t, "0-0", resp.Header.Get("Range"), "nothing was stored, and nothing was said to be")
		anonymous(t).Expect(http.StatusAccepted, "PATCH", resp.Header.Get("Location"), random(size))
	}
}

// If two clients write to the same upload concurrently, one of them gets an error.
func TestTwoWritersOfAnUpload(t *testing.T) {
	t.Parallel()
	r := configFile{elliptics: oneGroup(t)}.start(t)
	location := startUpload(t, r.url)
	feed, slow := startPatch(t, location)
	_, err := feed.Write(random(1000))
	require.NoError(t, err)
	anonymous(t).Expect(http.StatusAccepted, "PATCH", location, []byte("another"))
	require.NoError(t, feed.Close())
	late := <-slow
	require.NotNil(t, late)
	require.Equal(t, http.StatusRequestedRangeNotSatisfiable, late.StatusCode)
	require.Equal(t, "0-6", late.Header.Get("Range"), "the offset at which the upload resumes")
	resp := anonymous(t).Do("GET", location, nil)
	require.Equal(t, "0-6", resp.Header.Get("Range"))
}

// If the storage accepts connections but never responds, requests fail after the timeout.
func TestStorageDoesNotAnswer(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	// Any request to this registry may time out on a busy machine, so another registry takes the
	// push.
	r := configFile{elliptics: "nodes: " + c.Remote(0) + "\nwaittimeout: 200ms"}.start(t)
	blob := r.url + "/v2/hello/blobs/" + path.Base(pushBlob(t, start(t, c), []byte("hello")))
	isServed := func() bool {
		resp, err := anonymous(t).Try("GET", blob, nil)
		return err == nil && resp.Text() == "hello"
	}
	requireSoon(t, isServed, "the blob is not served")
	silent := c.Fail(0, wire.CmdRead, -1, node.Fault{DropAnswer: true})
	resp := anonymous(t).Do("GET", blob, nil)
	requireUnavailable(t, resp, "the storage does not answer in time (0 of 1 groups answered, 1 needed)")
	silent.Stop()
	requireSoon(t, isServed, "the registry did not recover")
}

// A registry starts even if its storage is unreachable.
func TestStartsWithoutStorage(t *testing.T) {
	t.Parallel()
	c := ellipticstest.Start(t)
	c.Stop(0)
	r := configFile{elliptics: onCluster(c)}.start(t)
	resp := anonymous(t).Do("GET", r.url+"/v2/hello/tags/list", nil)
	requireUnavailable(t, resp, "the storage cannot be reached (0 of 1 groups answered, 1 needed)")
	c.Restart(0)
	awaitResponse(t, r.url+"/v2/hello/tags/list", http.StatusNotFound, "", "the registry did not recover")
	pushBlob(t, r.url, []byte("hello"))
}
