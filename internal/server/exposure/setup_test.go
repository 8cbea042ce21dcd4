package exposure

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

func TestOnlyANewFileFromInitIsRefused(t *testing.T) {
	file := func(setup, bucketSetup string) *config.Settings {
		return &config.Settings{Config: &config.Config{Setup: setup, Bucket: config.Bucket{Setup: bucketSetup}}, Policy: &policy.Rules{Access: new(policy.Access)}}
	}
	own, other, edited, older := file("own", ""), file("other", ""), file("", ""), file("", "older")
	served := Marker{}.after(own)
	withoutSetup := Marker{Logins: true, Rules: true}
	for name, err := range map[string]error{
		"a new store":                      Marker{}.Check(own),
		"a store without rules":            Marker{Logins: true}.Check(own),
		"its own file":                     served.Check(own),
		"a file without the key":           served.Check(edited),
		"its own file after that":          served.after(edited).Check(own),
		"bucket.setup after an upgrade":    withoutSetup.Check(older),
		"the same value under the new key": withoutSetup.after(older).Check(file("older", "")),
		"a reload of its own file":         CheckReload(own, own),
	} {
		require.NoError(t, err, name)
	}
	for _, err := range []error{served.Check(other), served.after(edited).Check(other), withoutSetup.Check(other), CheckReload(own, other)} {
		require.ErrorContains(t, err, `remove the key "setup"`)
	}
}
