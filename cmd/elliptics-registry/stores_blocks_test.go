package main

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// storeBlocks describes the blocks of "block add" in an archived store.
type storeBlocks struct {
	Reason   string
	Refused  []string // paths of manifests
	Manifest string   // of library/malicious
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
}
