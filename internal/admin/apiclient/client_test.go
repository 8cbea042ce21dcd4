package apiclient

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnavailableRegistryGivesItsReason(t *testing.T) {
	for body, want := range map[string]string{
		`{"error": "no quorum"}`: "no quorum",
		`{"errors": [{"code": "UNAVAILABLE", "message": "recovering"}]}`: "recovering",
		`<h1>Service Unavailable</h1>`:                                   notTheAPI,
	} {
		got := decodeError(http.StatusServiceUnavailable, json.NewDecoder(strings.NewReader(body)))
		require.Equal(t, want, got.Message)
	}
}
