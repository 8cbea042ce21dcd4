package access

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// A name must not be able to reverse the rest of its line for somebody who reads the log.
func TestAuditEscapesTextDirection(t *testing.T) {
	file := filepath.Join(t.TempDir(), "audit.log")
	audit, err := OpenAudit(file, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	audit.Write(Record{Action: "push", User: "ann\u202e"})
	line, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Contains(t, string(line), `"ann\u202e"`)
}
