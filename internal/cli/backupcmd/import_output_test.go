package backupcmd

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/importv1"
	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
)

func TestImportEscapesNewlines(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	printImported(&out, &importer.Report{Notes: []string{"a\nb"}, Problems: []importer.Problem{{Repository: "c\nd", Reason: "e\nf"}}}, false)
	require.Contains(t, out.String(), `note: a\nb`+"\n"+`failed: c\nd: e\nf`)
}

func TestImportStage(t *testing.T) {
	require.Equal(t, cli.Stage{Name: "layers", Done: 25 << 20, Total: 100 << 20, Unit: cli.UnitBytes, Note: "3 of 10 tags, 1 failed"},
		importStage(importv1.Progress{Tags: 10, TagsDone: 3, Failed: 1, Bytes: 100 << 20, BytesDone: 25 << 20}))
	require.Equal(t, cli.Stage{Name: "tags", Done: 3, Total: 10, Unit: "tags"}, importStage(importv1.Progress{Tags: 10, TagsDone: 3}))
}
