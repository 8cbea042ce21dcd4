package config_test

import (
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSavedYAMLHasTheRulesButNoSecret(t *testing.T) {
	t.Setenv("REGISTRY_BUCKET_HISTORY", "30d")
	t.Setenv("REGISTRY_POLICY_RETENTION_0_NEWEST", "7")
	t.Setenv("REGISTRY_POLICY_RETENTION_0_PUSHED", "null")
	const others = "bucket: {url: 's3://a', setup: b, local: 1GiB}\nlog: {keep: 0, level: info}\nhttp: {secret: s3cr3t}\nmirror: {registries: [docker.io]}\n"
	old := mustLoad(t, embedded+others+`
policy: # s3cr3t
  access: # Nobody may do anything.
  immutable:
    - {name: "releases: all", repositories: &all ["**"], tags: [1.10, "v*"]} # s3cr3t
  retention:
    - name: builds
      repositories: *all
      tags: ["pr-*"]
      pushed: 3d
`)
	text, err := old.SavedYAML()
	require.NoError(t, err)
	require.NotContains(t, text, "s3cr3t")
	require.Equal(t, []string{"mirror"}, old.SectionsOfPolicy())

	for _, name := range []string{"REGISTRY_BUCKET_HISTORY", "REGISTRY_POLICY_RETENTION_0_NEWEST", "REGISTRY_POLICY_RETENTION_0_PUSHED"} {
		require.NoError(t, os.Unsetenv(name))
	}
	rewritten := mustLoad(t, embedded+text)
	require.Empty(t, rewritten.Tolerated)
	require.Equal(t, old.Config.Policy, rewritten.Config.Policy, text)
	require.NotNil(t, rewritten.Policy.Access, "an empty section denies everything")
	require.Equal(t, 30*24*time.Hour, rewritten.Config.Bucket.History)
	require.Equal(t, old.Config.Bucket.Local, rewritten.Config.Bucket.Local)
	require.Zero(t, rewritten.Config.Log.Keep)

	text, err = mustLoad(t, embedded).SavedYAML()
	require.NoError(t, err)
	require.Empty(t, text)
}
