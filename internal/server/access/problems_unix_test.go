//go:build unix

package access_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
)

func TestDiscardedAuditLogIsAProblem(t *testing.T) {
	for path, want := range map[string]int{os.DevNull: 1, filepath.Join(t.TempDir(), "kept"): 0} {
		out, err := os.Create(path)
		require.NoError(t, err)
		require.Len(t, access.AuditTo(out, slog.Default()).Problems(), want, path)
		require.NoError(t, out.Close())
	}
	deliberate, err := access.OpenAudit(os.DevNull, slog.Default())
	require.NoError(t, err)
	require.Empty(t, deliberate.Problems())
}
