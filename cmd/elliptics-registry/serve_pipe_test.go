//go:build unix

package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestServeStopsInOrderWithoutAReaderOfItsLog(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	m := clitest.StartSite(t, "embedded", "")[0]
	m.Stop()
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	m.Process = clitest.Program(t, nil, "serve", "--config", m.Config)
	m.Process.Stdout = writer
	m.Process.Stderr = writer
	require.NoError(t, m.Process.Start())
	defer writer.Close()
	go func() { _, _ = io.Copy(io.Discard, reader) }()
	m.Await("/readyz")

	require.NoError(t, m.Process.Process.Signal(syscall.SIGPIPE)) // as for a client that disconnects
	clitest.PushTestImage(t, []*clitest.Member{m})

	require.NoError(t, reader.Close())
	// A child that another test has forked keeps the reader open until its exec.
	clitest.Await(t, "the broken pipe", func() bool {
		_, err := writer.WriteString("\n")
		return errors.Is(err, syscall.EPIPE)
	})
	require.NoError(t, m.Process.Process.Signal(syscall.SIGHUP)) // A reload writes to the log.
	require.NoError(t, m.Process.Wait())
	require.NoFileExists(t, filepath.Join(m.Data, "node.json"))
}
