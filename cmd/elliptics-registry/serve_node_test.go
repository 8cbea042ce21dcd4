package main

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli"
	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
)

// A node that refuses to start prints one line with the cause and the remedy, and creates no files.
func TestNodeRefusedStarts(t *testing.T) {
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer busy.Close()
	for _, c := range []struct {
		args   []string
		status int
		want   string
	}{
		{[]string{"--listen", "0.0.0.0"}, cli.StatusUsage,
			"--listen: 0.0.0.0: other machines can reach it, and the protocol does not authenticate clients; give a loopback address, or add --allow-remote on a private network"},
		{[]string{"--listen", busy.Addr().String()}, cli.StatusProblems, "address already in use"},
		{[]string{"--listen", "db1:1025"}, cli.StatusUsage, `--listen: bad value "db1:1025"; it must be an IP address or localhost`},
		{[]string{"--listen", "db1"}, cli.StatusUsage, `--listen: bad value "db1"; expected address:port`},
		{[]string{"--listen", "127.0.0.1:65536"}, cli.StatusUsage, `--listen: bad value "127.0.0.1:65536"`},
		{[]string{"--peer", "db1"}, cli.StatusUsage, `--peer: remote "db1": no port`},
		{[]string{"--max-record", "much"}, cli.StatusUsage, "--max-record: bad value"},
		{[]string{"--group", "0"}, cli.StatusUsage, "--group: bad value 0"},
		{[]string{"--sync", "soon"}, cli.StatusUsage, "--sync: "},
	} {
		dir := t.TempDir()
		clitest.Run(t, append([]string{"node", "--data", filepath.Join(dir, "data")}, c.args...)...).ExpectError(t, c.status, c.want)
		require.Empty(t, clitest.ContentsOf(t, dir))
	}
}

// If a node can be reached only by the system user who runs it, the node explains how to make it
// listen for other clients.
func TestNodeSaysHowToListen(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		says bool
	}{{nil, true}, {[]string{"--listen", "0"}, false}} {
		p := clitest.StartProgram(t, nil, append([]string{"node", "--data", filepath.Join(t.TempDir(), "data")}, c.args...)...)
		require.Contains(t, p.NextLine(""), "elliptics node of groups [1] at ")
		if c.says {
			require.Contains(t, p.NextLine(""), "--listen 127.0.0.1:1025")
		}
		require.Empty(t, p.Stop())
	}
}
