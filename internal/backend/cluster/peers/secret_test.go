package peers

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestReadSecrets(t *testing.T) {
	one, two, three := NewSecret(), NewSecret(), NewSecret()
	require.Regexp(t, `^ellcluster_[A-Z2-7]{59}$`, one)
	require.NotEqual(t, one, two)
	file := filepath.Join(t.TempDir(), "cluster.secret")
	remedy := "elliptics-registry cluster secret > " + file
	_, err := ReadSecrets(file)
	require.ErrorContains(t, err, remedy)

	for name, c := range map[string]struct {
		text    string
		secrets int
	}{
		"one":                     {one + "\n", 1},
		"without a line end":      {one, 1},
		"BOM and CRLF":            {"\xef\xbb\xbf# the old one\r\n" + one + "\r\n\r\n# the new one\r\n" + two + "\r\n", 2},
		"duplicate":               {one + "\n" + one + "\n", 1},
		"from openssl":            {strings.Repeat("0123456789abcdef", 4) + "\n", 1},
		"empty":                   {"", 0},
		"comments only":           {"# " + one + "\n", 0},
		"a password":              {"hunter2\n", 0},
		"truncated":               {one[:len(one)-1] + "\n", 0},
		"truncated, from openssl": {strings.Repeat("0123456789abcdef", 4)[1:] + "\n", 0},
		"a character changed":     {one[:20] + "0" + one[21:] + "\n", 0},
		"in two lines":            {one[:40] + "\n" + one[40:] + "\n", 0},
		"lower case":              {strings.ToLower(one) + "\n", 0},
		"the second is damaged":   {one + "\n" + two[1:] + "\n", 0},
		"three":                   {one + "\n" + two + "\n" + three + "\n", 0},
		"binary":                  {"\x00\xff\xfe\x01", 0},
	} {
		t.Run(name, func(t *testing.T) {
			require.NoError(t, os.WriteFile(file, []byte(c.text), 0o600))
			keys, err := ReadSecrets(file)
			if c.secrets > 0 {
				require.NoError(t, err)
				require.Len(t, keys.creds.Load().authorities, c.secrets)
				return
			}
			require.ErrorContains(t, err, file)
			require.NotContains(t, err.Error(), "\n")
			for word := range strings.FieldsSeq(c.text) {
				require.False(t, len(word) > 6 && strings.Contains(err.Error(), word), "%s reveals the secret", err)
			}
			if name != "three" {
				require.ErrorContains(t, err, remedy)
			}
		})
	}
}

func TestReload(t *testing.T) {
	file := secretFile(t, NewSecret())
	keys, err := ReadSecrets(file)
	require.NoError(t, err)
	first := keys.creds.Load()
	require.NoError(t, keys.Reload())
	require.Same(t, first, keys.creds.Load(), "nothing has changed")

	require.NoError(t, os.WriteFile(file, []byte("damaged"), 0o600))
	require.Error(t, keys.Reload())
	require.Same(t, first, keys.creds.Load())

	require.NoError(t, os.WriteFile(file, []byte(NewSecret()), 0o600))
	require.NoError(t, keys.Reload())
	require.False(t, first.equals(keys.creds.Load()))
}

func TestWarning(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("files have no such permissions")
	}
	file := secretFile(t, NewSecret())
	keys, err := ReadSecrets(file)
	require.NoError(t, err)
	require.Empty(t, keys.Warning())
	require.NoError(t, os.Chmod(file, 0o644))
	require.Contains(t, keys.Warning(), "chmod o= "+file)
}

// Printing a value that holds the secrets never reveals them.
func TestSecretsAreNotPrinted(t *testing.T) {
	secret := NewSecret()
	keys := secretsOf(t, secret)
	client := NewClient(keys, greet(1))
	client.transport()
	server := &Server{Secrets: keys}
	seed := keys.creds.Load().config.Certificates[0].PrivateKey
	for _, v := range []any{keys, client, server, NewNetwork(client), struct{ K *Secrets }{keys}} {
		for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x"} {
			printed := fmt.Sprintf(verb, v)
			require.NotContains(t, printed, secret[len(secretPrefix):])
			require.NotContains(t, printed, fmt.Sprintf(verb, seed))
		}
	}
	var logged bytes.Buffer
	slog.New(slog.NewJSONHandler(&logged, nil)).Info("keys", "keys", keys)
	slog.New(slog.NewTextHandler(&logged, nil)).Info("keys", "keys", keys)
	require.NotContains(t, logged.String(), secret[len(secretPrefix):])
}
