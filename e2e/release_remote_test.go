//go:build e2e

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

// People upgrade their own program and the registry at different times.
func TestReleasesCallEachOther(t *testing.T) {
	t.Parallel()
	earlier, later := buildRelease(t, *oldCommit), buildRelease(t, *newCommit)
	s := fillReleaseStore(t, earlier)
	observe := func(client, server release) behavior {
		dir := s.copyWith(t, releasePasswords+releaseRules)
		p := server.serve(t, dir)
		defer p.stop()
		s.awaitBackgroundWork(t, p, "alice")
		admin, _ := server.run(t, dir, "token", "create", "--for", "alice", "--config", "config.yml")
		require.NoError(t, os.WriteFile(filepath.Join(dir, "admin"), admin, 0o600))
		filetest.Write(t, filepath.Join(dir, "robot"), s.token)
		b := make(behavior)
		for _, login := range []string{"", " --token-file robot", " --token-file admin"} {
			for _, line := range inputLines(t, "remote.txt") {
				args := strings.ReplaceAll(s.names.Replace(line+login), "URL", p.url(""))
				b.addCommand(t, line+login, client, dir, strings.Fields(args)...)
			}
		}
		return b
	}
	var intended []string
	for _, line := range intendedDifferences(t) {
		if difference, ok := strings.CutPrefix(line, "remote: "); ok {
			intended = append(intended, difference)
		}
	}
	before := observe(earlier, earlier)
	require.Equal(t, "exit status 0", before["rm URL shop/app:a --json --token-file admin"])
	assert.ElementsMatch(t, intended, before.differences(observe(later, earlier)), "the later program")
	assert.Empty(t, before.differences(observe(earlier, later)), "the later registry")
	assert.ElementsMatch(t, intended, before.differences(observe(later, later)), "both")
}
