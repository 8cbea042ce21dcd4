package backupcmd

import (
	"bytes"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

func TestBucketStatusAlwaysListsSupersededBranches(t *testing.T) {
	var out bytes.Buffer
	cmd := new(cobra.Command)
	cmd.SetOut(&out)
	tool := &bucketTool{cmd: cmd, report: &cli.ReportFlags{JSON: true}}
	require.NoError(t, tool.finish(bucket.Status{Error: "a\u202eb"}, true))
	fields := registrytest.Decode[map[string]any](t, out.Bytes())
	require.Equal(t, []any{}, fields["superseded_branches"])
	require.Contains(t, out.String(), `a\u202eb`)
}
