package clitest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/problemtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// healingSite is a running registry whose images app:0, app:1, and so on are backed up. The layers
// with an even number are small enough to be stored inside their records.
type healingSite struct {
	*Site
	Fake   *s3test.Server
	Layers []string
}

func NewHealingSite(t *testing.T, layers int) *healingSite {
	s := &healingSite{Fake: s3test.NewServer(t)}
	s.Site = NewBucketSite(t, s.Fake)
	s.Serve()
	for i := range layers {
		s.Layers = append(s.Layers, string(imagestest.Random(3000+i%2*200_000, uint64(i))))
		s.API().Push("app", registrytest.Image(s.Layers[i]), fmt.Sprint(i))
	}
	s.Run(0, "bucket sync")
	return s
}

// Damage changes a byte at the start, in the middle, or near the end of the first n layers.
func (s *healingSite) Damage(n int) {
	s.Stop()
	for i, layer := range s.Layers[:n] {
		DamageLayer(s.T, filepath.Join(s.Dir, "data"), layer[i%3*(len(layer)-1000)/2:])
	}
	s.Serve()
}

func (s *healingSite) Pull(i int) error {
	return s.API().TryPull("app", fmt.Sprint(i), registrytest.Image(s.Layers[i]))
}

func (s *healingSite) RequireHealed() {
	s.T.Helper()
	for i := range s.Layers {
		require.NoError(s.T, s.Pull(i))
	}
	s.Run(0, "scrub")
	s.Run(0, "fsck --digests")
	status := problemtest.Registry{URL: s.Base}
	status.AwaitHealthy(s.T)
	status.Await(s.T, "storage-healed")
}

// DamageLayer changes a byte of a layer in the data directory of a running registry.
func DamageLayer(t *testing.T, data, layer string) {
	t.Helper()
	segment := FirstSegment(t, data)
	content := filetest.Read(t, segment)
	file, err := os.OpenFile(segment, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte("?"), int64(strings.Index(content, layer[:1000])))
	require.NoError(t, err)
}
