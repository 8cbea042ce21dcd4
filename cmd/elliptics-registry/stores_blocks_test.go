package main

import (
	"net/http"
	"testing"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// storeBlocks describes the blocks of "block add" in an archived store.
type storeBlocks struct {
	Reason   string
	Refused  []string // paths of manifests
	Manifest string   // of library/malicious
	Followed string   // the path of a manifest that the followed source has blocked
	// Later holds images that only the fingerprints of the blocks can match.
	Later []struct {
		Blobs    []string
		Manifest string
		Status   int
	}
}

// requireBlocks checks the standing block. The lifted one is among the recorded responses.
func requireBlocks(t *testing.T, dir, address string, want storeContents) {
	t.Helper()
	if want.Blocks == nil {
		return
	}
	client := storeClient(t, address)
	for _, path := range want.Blocks.Refused {
		resp := client.Expect(http.StatusForbidden, http.MethodGet, path, nil, "Accept", clitest.OciImage)
		require.Contains(t, resp.Text(), want.Blocks.Reason)
	}
	client.Expect(http.StatusForbidden, http.MethodPut, "/v2/library/malicious/manifests/again", []byte(want.Blocks.Manifest), "Content-Type", clitest.OciImage)
	list := clitest.InStore(t, dir, "block", "list")
	require.Contains(t, list, want.Blocks.Reason)
	require.NotContains(t, list, "a false alarm")

	if want.Blocks.Followed != "" {
		client.Expect(http.StatusForbidden, http.MethodGet, want.Blocks.Followed, nil, "Accept", clitest.OciImage)
		require.Contains(t, list, "hq/shop/blocked")
	}
	for _, image := range want.Blocks.Later {
		for _, blob := range image.Blobs {
			client.Expect(http.StatusCreated, http.MethodPost, "/v2/library/later/blobs/uploads/?digest="+digest.FromString(blob).String(), []byte(blob))
		}
		client.Expect(image.Status, http.MethodPut, "/v2/library/later/manifests/1.0", []byte(image.Manifest), "Content-Type", clitest.OciImage)
	}
}

// An outdated copy still refuses what an earlier version has found blocked in the bucket, although
// the bucket is unreachable.
func TestWithheldImageOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "1764a646-outdated")
	address, stop := serveStore(t, dir)
	defer stop()
	storeClient(t, address).Expect(http.StatusForbidden, http.MethodGet, want.Blocks.Refused[0], nil, "Accept", clitest.OciImage)
	requireAnswers(t, address, want.Answers)
}
