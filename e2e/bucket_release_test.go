//go:build e2e

package e2e

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// A private registry loses its disk again and again, and changes its version each time. Every
// version restores the other's bucket, and this one never does so without logins.
func TestReleasesRestoreEachOther(t *testing.T) {
	t.Parallel()
	const current = "elliptics-registry"
	fake := s3test.NewServer(t)
	logins := "auth: {htpasswd: {realm: r, path: " + filetest.Temp(t, "htpasswd", releaseUsers) + "}}\n"
	newConfig := func(logins string) string {
		return filetest.Temp(t, "config.yml", "version: 0.1\nstorage: {elliptics: {embedded: "+t.TempDir()+"}}\n"+servertest.BucketSection(fake.Options)+logins)
	}

	pushed := make(map[string]registrytest.Manifest) // by tag
	for _, step := range []struct {
		program, tag string
		byCommand    bool
	}{{previous, "1", false}, {current, "2", false}, {previous, "3", false}, {current, "4", true}, {previous, "5", true}} {
		if step.program == current {
			out, err := command(t, nil, current, "serve", "--restore", "--listen", "127.0.0.1:0", "--config", newConfig(""))
			require.Equal(t, 2, exitStatus(err), out)
			require.Contains(t, out, "has had logins")
		}
		config := newConfig(logins)
		if step.byCommand {
			must(t, nil, step.program, "restore", fake.Options.URL, "--claim", "--tokens", "--config", config)
		}
		restore := fmt.Sprint("--restore=", len(pushed) > 0) // The first registry has nothing to restore.
		p := startProgram(t, step.program, nil, registryLine, "serve", restore, "--listen", "127.0.0.1:0", "--config", config)
		alice := p.api(t).As("alice", "secret")
		for tag, want := range pushed {
			require.NoError(t, alice.TryPull("shop/app", tag, want))
		}
		pushed[step.tag] = alice.Push("shop/app", registrytest.Image("layer "+step.tag), step.tag)
		must(t, nil, step.program, "bucket", "sync", "--config", config)
		p.stop()
	}
}
