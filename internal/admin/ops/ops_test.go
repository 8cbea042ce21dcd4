package ops

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnEmptyRestrictionIsSentAndAnAbsentOneIsNot(t *testing.T) {
	for want, request := range map[string]CreateTokenRequest{
		`{}`:                                  {},
		`{"repositories": [], "actions": []}`: {Repositories: []string{}, Actions: []string{}},
	} {
		body, err := json.Marshal(request)
		require.NoError(t, err)
		require.JSONEq(t, want, string(body))
	}
}
