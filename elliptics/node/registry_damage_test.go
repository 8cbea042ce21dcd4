//go:build full

package node_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/local"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// failingDisk fails the reads that touch a range of the log, which must have one segment.
type failingDisk struct {
	vfs.FS
	segment  string
	from, to atomic.Int64
	reads    atomic.Int64
}

type failingFile struct {
	vfs.File
	disk *failingDisk
}

func (d *failingDisk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".seg") {
		d.segment = name
		return d.OpenReadWrite(name, c)
	}
	return d.FS.Create(name, c)
}

func (d *failingDisk) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name, c, opts...)
	return failingFile{f, d}, err
}

func (f failingFile) ReadAt(p []byte, at int64) (int, error) {
	f.disk.reads.Add(1)
	if at < f.disk.to.Load() && at+int64(len(p)) > f.disk.from.Load() {
		return 0, syscall.EIO
	}
	return f.File.ReadAt(p, at)
}

// agingServer is a single server with the image app:1.
type agingServer struct {
	*images.Store
	t        *testing.T
	dir      string
	disk     *failingDisk
	stop     func()
	content  []byte
	layer    v1.Descriptor
	manifest []byte
}

// eachAgingServer runs f for a layer that is stored in its record, and for one in a chunk.
func eachAgingServer(t *testing.T, f func(t *testing.T, s *agingServer)) {
	for _, size := range []int{30_000, 200_000} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &agingServer{t: t, dir: t.TempDir(), disk: &failingDisk{FS: vfs.NewMem()}, content: imagestest.Random(size, 1)}
				s.start()
				defer func() { s.stop() }()
				s.layer = imagestest.PutBlob(t, s.Store, "app", s.content)
				s.manifest = imagestest.Image(t, imagestest.PutBlob(t, s.Store, "app", []byte("{}")), nil, s.layer)
				imagestest.Put(t, s.Store, "app", s.manifest, "1")
				f(t, s)
			})
		})
	}
}

func (s *agingServer) start() {
	n, err := node.OpenOnDisk(s.dir, s.disk, 64<<20)
	require.NoError(s.t, err)
	disk := local.New(n, 1, local.Options{})
	s.Store = imagestest.Open(s.t, disk, store.Options{}, images.Options{})
	stopRechecks := loop.Start(context.Background(), s.RecheckDamage)
	stopVerifier := loop.Start(context.Background(), check.NewVerifier(s.Records(), disk).Run)
	s.stop = func() {
		stopRechecks()
		stopVerifier()
		require.NoError(s.t, s.Records().Close())
		require.NoError(s.t, n.Close())
	}
}

// damage makes the middle of the given data unreadable.
func (s *agingServer) damage(data []byte) {
	f, err := s.disk.Open(s.disk.segment)
	require.NoError(s.t, err)
	defer f.Close()
	log, err := io.ReadAll(f)
	require.NoError(s.t, err)
	at := int64(bytes.LastIndex(log, data) + len(data)/2)
	s.disk.from.Store(at)
	s.disk.to.Store(at + 1)
}

func (s *agingServer) pull() error { return pullBlob(s.t.Context(), s.Store, s.layer.Digest) }

func (s *agingServer) requireAffected(want ...string) {
	s.t.Helper()
	findings, err := s.Records().Findings(s.t.Context())
	require.NoError(s.t, err)
	require.Len(s.t, findings, len(want))
	for i, d := range findings {
		require.Equal(s.t, want[i:i+1], s.DescribeDamage(s.t.Context(), d))
	}
}

func TestDiskOutageIsNoDamage(t *testing.T) {
	eachAgingServer(t, func(t *testing.T, s *agingServer) {
		s.disk.to.Store(1 << 40)
		for range 60 {
			require.True(t, kv.IsRejected(s.pull()))
			_, _, err := s.Tags(t.Context(), "app", "", 10)
			require.True(t, kv.IsRejected(err))
			time.Sleep(time.Second)
		}
		s.disk.to.Store(0)
		require.NoError(t, s.pull())
		require.Equal(t, []string{"1"}, imagestest.TagsOf(t, s.Store, "app"))
		s.requireAffected()
	})
}

func TestPushReplacesBadSector(t *testing.T) {
	eachAgingServer(t, func(t *testing.T, s *agingServer) {
		s.damage(s.content)
		require.Error(t, s.pull())
		s.stop()
		s.start()
		s.requireAffected("app:1")
		require.ErrorIs(t, s.pull(), images.ErrBlobUnknown)
		_, err := s.PutManifest(t.Context(), "app", images.PutManifest{Content: s.manifest, Tags: []string{"2"}})
		require.ErrorAs(t, err, new(*images.MissingError))
		imagestest.StreamBlob(t, s.Store, "app", s.content)
		require.NoError(t, s.pull())
		s.requireAffected()

		m := imagestest.Put(t, s.Store, "app", s.manifest, "1")
		s.damage(s.manifest)
		require.Error(t, errorOf(s.Manifest(t.Context(), "app", m.Digest)))
		s.requireAffected("app:1")
		imagestest.Put(t, s.Store, "app", s.manifest, "1")
		require.NoError(t, errorOf(s.Manifest(t.Context(), "app", m.Digest)))
		s.requireAffected()
	})
}

func TestRecoveredSectorIsUsedAgain(t *testing.T) {
	eachAgingServer(t, func(t *testing.T, s *agingServer) {
		s.damage(s.content)
		require.Error(t, s.pull())
		time.Sleep(time.Minute)
		s.requireAffected("app:1")
		s.disk.to.Store(0)
		time.Sleep(time.Minute)
		require.NoError(t, s.pull())
		s.requireAffected()
		if len(s.content) > format.InlineLimit {
			s.disk.to.Store(s.disk.from.Load() + 1)
			require.NoError(t, s.pull(), "the layer has left the sector")
		}
	})
}

func TestVerificationFindsUnusedDamage(t *testing.T) {
	eachAgingServer(t, func(t *testing.T, s *agingServer) {
		time.Sleep(90 * time.Minute) // The simulated clock starts at midnight.
		reads := s.disk.reads.Load()
		time.Sleep(22 * time.Hour)
		require.Equal(t, reads, s.disk.reads.Load(), "the disk rests between two batches")
		s.requireAffected()

		s.damage(s.content)
		for range 4 { // The server runs only once a week.
			s.stop()
			time.Sleep(7 * 24 * time.Hour)
			s.start()
			time.Sleep(90 * time.Minute)
		}
		s.requireAffected("app:1")
	})
}
