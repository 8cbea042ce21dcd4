//go:build unix

package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

func TestStatusWithABrokenFileNamesAlternatives(t *testing.T) {
	t.Parallel()
	file := filetest.Temp(t, "config.yml", "{{{")
	r := clitest.Run(t, "status", "--config", file).Expect(t, cli.StatusUsage)
	require.Contains(t, r.ErrOut, "--data")
}
