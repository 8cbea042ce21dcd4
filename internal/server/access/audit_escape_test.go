package access

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// A name must not be able to reverse the rest of its line for somebody who reads the log.
func TestAuditEscapesTextDirection(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	audit, err := OpenAudit(file, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	audit.Write(Record{Action: "push", User: "ann\u202e"})
	require.Contains(t, filetest.Read(t, file), `"ann\u202e"`)
}
