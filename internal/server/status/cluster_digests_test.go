package status

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// Members count as having the same settings if their users and rules are equal, regardless of the
// file names.
func TestCommonSettings(t *testing.T) {
	write := func(users, more string) *config.Settings {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, "users"), []byte(users), 0o600))
		file := filepath.Join(dir, "config.yml")
		require.NoError(t, os.WriteFile(file, []byte("version: 0.1\nstorage: {elliptics: {embedded: "+dir+"}}\nauth: {htpasswd: {realm: r, path: "+dir+"/users}}\n"+more), 0o600))
		s, err := config.Load(file)
		require.NoError(t, err)
		return s
	}
	const anna = "anna:$2y$05$abcdefghijklmnopqrstuuhbu1zYJTM1UcqlbI1qEIHYGIzTaTAFe\n"
	one := digestsOfFiles(write(anna, ""))
	require.NotEmpty(t, one["users"])
	require.Equal(t, one, digestsOfFiles(write(anna, "log: {level: debug}\n")))
	other := digestsOfFiles(write(anna+"# bob\n", "catalog: {maxentries: 5}\n"))
	require.NotEqual(t, one["users"], other["users"])
	other["users"] = one["users"]
	require.Equal(t, one, other)
	require.NotEqual(t, one["policy"], digestsOfFiles(write(anna, "policy: {quotas: [{name: all, repositories: ['**'], bytes: 1GiB}]}\n"))["policy"])

	withBucket := func(keys string) map[string]string { return digestsOfFiles(write(anna, "bucket: {"+keys+"}\n")) }
	one = withBucket("url: s3://images/a")
	require.Equal(t, one, withBucket("url: s3://images/a, history: 7d, endpoint: 'http://127.0.0.1:1'"))
	other = withBucket("url: s3://images/b, history: 1d, local: 1GiB")
	for _, key := range []string{"bucket.url", "bucket.history", "bucket.local"} {
		require.NotEqual(t, one[key], other[key], key)
	}
}

// During a rolling upgrade, members of different versions must compute the same digests from the
// same file. A key that an earlier version lacks must therefore be omitted from the JSON while it
// is unused.
func TestCommonSettingsEqualThoseOfEarlierVersions(t *testing.T) {
	const key = "../../formats/signature/testdata/cosign.pub"
	file := filepath.Join(t.TempDir(), "config.yml")
	require.NoError(t, os.WriteFile(file, []byte(`version: 0.1
storage: {elliptics: {embedded: /data}}
signatures: [{file: `+key+`}]
policy:
  access: [{name: a, admin: ["robot:a"]}]
  immutable: [{name: a, repositories: [a], tags: [a]}]
  quotas: [{name: a, prefix: a, tags: 1}]
  retention: [{name: a, repositories: [a], tags: [a], newest: 1}]
`), 0o600))
	s, err := config.Load(file)
	require.NoError(t, err)
	for part, earlier := range map[string]string{
		"signatures": `[{"File":"` + key + `","Timestamps":"","Issuer":"","Identities":null}]`,
		"policy": `{"Repository":{},"Access":[{"Name":"a","Repositories":null,"Pull":null,"Push":null,"Delete":null,"Admin":["robot:a"]}],"Groups":null,` +
			`"Immutable":[{"Name":"a","Repositories":["a"],"Tags":["a"],"Except":null}],"Quotas":[{"Name":"a","Repositories":null,"Prefix":"a","Bytes":0,"Tags":1}],` +
			`"Retention":[{"Name":"a","Repositories":["a"],"Tags":["a"],"Except":null,"Newest":1,"Pushed":0,"Pulled":0,"Untagged":0}]}`,
	} {
		sum := sha256.Sum256([]byte(earlier))
		require.Equal(t, hex.EncodeToString(sum[:8]), digestsOfFiles(s)[part], "tag the new fields of %s with omitempty", part)
	}
}

func TestWebhooksAreComparedWithTheirTagsAndProblems(t *testing.T) {
	plain := []config.Endpoint{{Format: "chat"}}
	earlier := sha256.Sum256([]byte("false chat [] {[] [] false} []\n"))
	for _, other := range [][]config.Endpoint{{{Format: "chat", Tags: []string{"v*"}}}, {{Format: "chat", Problems: true}}} {
		require.NotEqual(t, describeWebhookSelections(plain), describeWebhookSelections(other))
		require.Equal(t, hex.EncodeToString(earlier[:]), describeWebhooks(other))
	}
}
