package main

import (
	"encoding/json"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestLegacyFlags(t *testing.T) {
	data := clitest.MakeStore(t)
	r := clitest.RunProgram(t, nil, "garbage-collect", "-m", "--grace", "2h", "--data", data).Expect(t, 0)
	require.Contains(t, r.ErrOut, "use a retention rule with untagged")
	require.Contains(t, r.ErrOut, "storage.elliptics.keepdeleted")

	file := filepath.Join(t.TempDir(), "report.json")
	r = clitest.MustRun(t, "fsck", "--json", file, "--data", data)
	require.Contains(t, r.Out, "nothing found", "the text is printed as well")
	require.True(t, json.Valid([]byte(filetest.Read(t, file))))

	config := clitest.ConfigOf(t, data)
	clitest.MustRun(t, "elliptics", "write", "greeting", file, "--config", config)
	r = clitest.MustRun(t, "elliptics", "iterate", "--config", config, "--json", "--data")
	require.Contains(t, r.Out, `"data":"`)
}
