package config_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// The members of a cluster compare hashes of this JSON, also during a rolling upgrade.
func TestPullRuleHasTheJSONOfEarlierVersions(t *testing.T) {
	encoded, err := json.Marshal(config.PullRule{Exceptions: make([]config.PullException, 1)})
	require.NoError(t, err)
	const earlier = `{"Name":"","Repositories":null,"Signers":null,"Severity":"","Grace":0,"MaxScanAge":0,"RequireScan":false,"Mode":"","Exempt":null,` +
		`"Exceptions":[{"ID":"","Repositories":null,"Until":"","Reason":""}]}`
	require.Equal(t, earlier, string(encoded), "tag the new fields with omitempty")
}
