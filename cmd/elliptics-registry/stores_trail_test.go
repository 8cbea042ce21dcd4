package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// storeSearch is a search of an archived audit trail, with the records that it has found.
type storeSearch struct {
	Path    string
	Records []map[string]any
}

// requireTrail checks that each recorded search still finds each of its records once.
func requireTrail(t *testing.T, address string, want storeContents) {
	t.Helper()
	for _, search := range want.Trail {
		require.NotEmpty(t, search.Records)
		resp := storeAdmin(t, address).Expect(http.StatusOK, http.MethodGet, search.Path, nil)
		for _, record := range search.Records {
			found := 0
			for line := range bytes.Lines(resp.Content) {
				var got any
				require.NoError(t, json.Unmarshal(line, &got))
				if assert.ObjectsAreEqual(record, withoutNewFields(got, record)) {
					found++
				}
			}
			require.Equal(t, 1, found, "%v in %s", record, resp.Content)
		}
	}
}
