package secrettest

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// recorder is a test that records its failure instead of reporting it.
type recorder struct {
	testing.TB
	failed bool
}

func (r *recorder) Errorf(string, ...any) { r.failed = true }

func TestSecretsAreFound(t *testing.T) {
	fails := func(check func(testing.TB, string, string), text string) bool {
		r := &recorder{TB: t}
		check(r, "the text", text)
		return r.failed
	}
	for _, user := range []string{"a", "ab", "abc"} {
		login := user + ":" + Password(user)
		require.True(t, fails(CheckOutput, login))
		require.True(t, fails(CheckOutput, base64.StdEncoding.EncodeToString([]byte(login))), user)
	}
	for _, secret := range []string{
		"ellreg_" + strings.Repeat("A", 33), "ellcluster_" + strings.Repeat("A", 50), "$2y$05$" + strings.Repeat("a", 53),
		"eyJhbGciOiJFUzI1NiJ9.eyJzdWIiOiJhbGljZSJ9.c2lnbmF0dXJlcw", "map[Authorization:[Basic YWxpY2U6YWxpY2U=]]",
		"-----BEGIN EC PRIVATE KEY-----\n" + strings.Repeat("A", 64),
	} {
		require.True(t, fails(CheckLog, secret), secret)
		require.False(t, fails(CheckOutput, secret), secret)
	}
	require.False(t, fails(CheckLog, `a token starts with ellreg_; WWW-Authenticate: Basic realm="test"`))

	r := &recorder{}
	t.Run("debug message", func(t *testing.T) {
		r.TB = t
		Logger(r).Debug("failed", "url", "https://example.com/"+Marker)
	})
	require.True(t, r.failed)
}
