//go:build full

package damage

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// After a loss, garbage collection waits for a repair, which must therefore work without space.
func TestDamagedAndFullDisk(t *testing.T) {
	longtest.Skip(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a file system") // CI runs as root.
	}
	s := newSite(t, false)
	require.NoError(t, os.Mkdir(s.dir, 0o700))
	require.NoError(t, syscall.Mount("tmpfs", s.dir, "tmpfs", 0, "size=64m"), "cannot mount a small file system")
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(s.dir, syscall.MNT_DETACH)) })
	require.NoError(t, s.start())
	lost := s.ci.Push("app", onBase("lost"), "lost")
	s.ci.PushBlob("padding", registrytest.Layer(make([]byte, sectorSize)))
	intact := s.ci.Push("app", onBase("intact"), "intact")
	large := s.ci.Push("large", registrytest.Image(imagestest.Random(24<<20, 2)), "1")
	s.registry.Stop()

	place := sectorsOf(t, s.dir)[0]
	place.offset = int64(strings.Index(filetest.Read(t, filepath.Join(s.dir, place.file)), db.ManifestKey("app", lost.Digest)))
	place.damage(t, s.dir, zeroed)
	require.NoError(t, os.RemoveAll(filepath.Join(s.dir, "group-1", "index")))
	s.settings.Storage.AcceptLoss = true
	require.NoError(t, s.start())
	require.Error(t, s.ci.TryPull("app", "lost", lost))
	require.ErrorIs(t, os.WriteFile(filepath.Join(s.dir, "unrelated"), make([]byte, 64<<20), 0o600), syscall.ENOSPC)
	for i := 0; s.ci.TryPushBlob("filler", registrytest.Layer(imagestest.Random(20_000, uint64(i)))) == nil; i++ {
		require.Less(t, i, 3000, "the disk does not fill up")
	}

	report := s.repair(fsck.Options{Consent: check.DiscardUnreadable})
	require.Positive(t, report.Repaired)
	require.Zero(t, report.Left)
	s.ci.Expect(http.StatusAccepted, http.MethodDelete, "/v2/large/manifests/"+string(large.Digest), nil)
	require.NoError(t, s.collect())
	s.registry.Storage().RetryRefused(t.Context())
	s.ci.Push("app", registrytest.Image(imagestest.Random(4<<20, 3)), "new")
	s.ci.Pull("app", "intact", intact)
}
