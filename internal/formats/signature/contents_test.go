package signature

import (
	"encoding/pem"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// The public contents of a source's files verify the same signatures on another machine.
func TestPublicContentsSuffice(t *testing.T) {
	longtest.Skip(t)
	for _, c := range signaturetest.Cases() {
		if c.Problem != "" || c.WrongTarget {
			continue
		}
		signed := c.Sign(t, image)
		source := sourceFor(c.Format, signed)
		contents, err := ReadPublic(source)
		require.NoError(t, err, c.Name)
		var elsewhere *TrustStore
		_, err = elsewhere.Revise(source, Contents{})
		require.ErrorIs(t, err, ErrNotLoaded, c.Name)
		revised, err := elsewhere.Revise(source, contents)
		require.NoError(t, err, c.Name)
		require.NotEmpty(t, verifyCase(revised, c.Format, signed).Verified, c.Name)
	}
}

func TestPublicContentsHaveNoSecret(t *testing.T) {
	file := signaturetest.NewSigner(t).KeyFile
	key, err := os.ReadFile(file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(file, append([]byte("password: s3cr3t\n"), key...), 0o600))
	contents, err := ReadPublic(Source{File: file})
	require.NoError(t, err)
	require.Equal(t, Contents{File: key}, contents)

	private := pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte("s3cr3t")})
	require.NoError(t, os.WriteFile(file, append(private, key...), 0o600))
	_, err = ReadPublic(Source{File: file})
	require.ErrorContains(t, err, "contains a PRIVATE KEY")
}
