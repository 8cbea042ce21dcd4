package signature

import (
	"bytes"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature/signaturetest"
)

func write(t testing.TB, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, content, 0o600))
	return path
}

func read(t testing.TB, path string) []byte {
	t.Helper()
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	return content
}

func newStore(t testing.TB, sources ...Source) *TrustStore {
	t.Helper()
	s, err := New(sources)
	require.NoError(t, err)
	return s
}

func TestUnusableSourceIsRefused(t *testing.T) {
	root, key := signCase(t, "bundle/certificate").TrustedRoot, "testdata/cosign.pub"
	for want, source := range map[string]Source{
		"no such file":           {File: "/none"},
		"contains a PRIVATE KEY": {File: write(t, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY"}))},
		"no public key":          {File: write(t, nil)},
		"anyone can get":         {File: root},
		"no certificateAuth":     {File: write(t, []byte("{}")), Issuer: signaturetest.Issuer, Identities: []string{"**"}},
		"not a valid pattern":    {File: root, Issuer: signaturetest.Issuer, Identities: []string{"["}},
		"holds no certificate":   {File: key, Timestamps: key},
	} {
		_, err := New([]Source{source})
		require.ErrorContains(t, err, want)
	}
}

func TestSettingsWithoutEffectAreReported(t *testing.T) {
	signed, key := signCase(t, "bundle/certificate"), "testdata/cosign.pub"
	mistakes := func(source Source) (fields []string) {
		for _, m := range newStore(t, source).Mistakes() {
			fields = append(fields, m.Field)
		}
		return fields
	}
	require.Equal(t, []string{"issuer", "identities", "timestamps"}, mistakes(Source{File: key, Issuer: signaturetest.Issuer, Identities: []string{"**"}, Timestamps: signed.TSA}))
	for pattern, isRegexp := range map[string]bool{
		`^https://git\.example/acme/.*$`: true, "https://git.example/acme/.*": true, ".*@example.com": true, "https://git.example/(a|b)/x": true, ".+": true,
		"https://git.example/acme/**": false, "*@example.com": false, "https://git.example/a/.github/workflows/x.yml@refs/tags/v1.*": false, "CN=a,O=Acme (EU)": false,
	} {
		require.Equal(t, isRegexp, len(mistakes(Source{File: signed.CA, Identities: []string{pattern}})) > 0, pattern)
	}
	ca := read(t, signed.CA)
	damaged := write(t, slices.Concat(ca, bytes.Replace(ca, []byte("\nM"), []byte("\n?"), 1)))
	require.Equal(t, []string{"file", "timestamps"}, mistakes(Source{File: damaged, Timestamps: damaged}))

	source := sourceFor(signaturetest.Bundle, signed)
	require.Empty(t, mistakes(source))
	source.File = write(t, bytes.ReplaceAll(read(t, source.File), []byte(`"start":"`), []byte(`"start":"about `)))
	require.Equal(t, []string{"file", "file", "file"}, mistakes(source))
	require.Empty(t, newStore(t, source).Bundle(time.Now(), signed.Content).Verified, "a CA with an unreadable validity period is not trusted")
}

func TestIndentedKeyIsRead(t *testing.T) {
	signed := signCase(t, "bundle/key")
	indented := bytes.ReplaceAll(append([]byte("\n"), read(t, signed.Key)...), []byte("\n"), []byte("\r\n  "))
	s := newStore(t, Source{File: write(t, slices.Concat(read(t, "testdata/cosign.pub"), indented))})
	require.Empty(t, s.Mistakes())
	require.NotEmpty(t, s.Bundle(time.Now(), signed.Content).Verified)
}
