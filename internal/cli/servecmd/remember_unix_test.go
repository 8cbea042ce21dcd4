//go:build unix

package servecmd

import (
	"log/slog"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNamedPipeAsAMarkerBlocksNoStart(t *testing.T) {
	pipe, data := filepath.Join(t.TempDir(), "marker"), t.TempDir()
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	require.NoError(t, markerFile(pipe).CheckMove(data))
	markerFile(pipe).Write(data, slog.New(slog.DiscardHandler))
}
