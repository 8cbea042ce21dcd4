package configcmd

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
)

// Without the key, the registry would use the one that it has loaded, and predict no loss.
func TestPlanSendsAKeyWhoseTimestampsAreMissing(t *testing.T) {
	t.Parallel()
	entry := config.Authority{File: signaturetest.NewSigner(t).KeyFile, Timestamps: filepath.Join(t.TempDir(), "missing.pem")}
	files, err := readPublicKeys(&config.Proposal{Signatures: []config.Authority{entry}})
	require.NoError(t, err)
	require.Contains(t, string(files["signatures[0].file"]), "PUBLIC KEY")
}
