package cli

import (
	"errors"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/assert"
)

func TestConsent(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		flags  string
		fails  error
		acts   bool
		status int
	}{
		{flags: "", status: StatusUsage},
		{flags: "--yes=false", status: StatusUsage},
		{flags: "--dry-run"},
		{flags: "--yes -d"},
		{flags: "--yes", acts: true},
		{flags: "--yes --dry-run=false", acts: true},
		{flags: "", fails: errors.New("unreachable"), status: StatusIncomplete},
	} {
		var consent Consent
		acted := false
		cmd := &cobra.Command{RunE: WithExitStatus(func(*cobra.Command, []string) error {
			acted = !consent.IsPreview()
			return c.fails
		})}
		consent.Attach(cmd, "do it", "add --yes")
		assert.NoError(t, cmd.ParseFlags(strings.Fields(c.flags)))
		assert.Equal(t, c.status, ExitStatus(cmd.RunE(cmd, nil)), c.flags)
		assert.Equal(t, c.acts, acted, c.flags)
	}
}
