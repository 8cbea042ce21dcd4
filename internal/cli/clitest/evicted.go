package clitest

import (
	"fmt"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const (
	EvictedLayers    = 4
	EvictedLayerSize = evict.MaxResident + 1
	EvictedBytes     = EvictedLayers * EvictedLayerSize
)

// evictedSite is a stopped registry whose images shop/app:0, shop/app:1, and so on each have an
// evicted layer.
type evictedSite struct {
	*Site
	Fake      *s3test.Server
	Config    string
	Layers    []string
	Manifests []v1.Descriptor
	Restored  string // the output of the restore
}

func NewEvictedSite(t *testing.T) *evictedSite {
	s := &evictedSite{Fake: s3test.NewServer(t)}
	original := NewBucketSite(t, s.Fake)
	p := original.Serve()
	for i := range EvictedLayers {
		s.Layers = append(s.Layers, string(imagestest.Random(EvictedLayerSize, uint64(i))))
		s.Manifests = append(s.Manifests, p.Image("shop/app", fmt.Sprint(i), "anna", s.Layers[i], nil))
	}
	original.Run(0, "bucket sync")
	original.Stop()

	s.Site = NewBucketSite(t, s.Fake)
	s.Configure("bucket: {", "bucket: {local: 16MiB, ")
	s.Config = filetest.Read(t, s.File())
	s.Restored = s.Run(0, "restore s3://images/production --claim")
	return s
}

// Check runs fsck or scrub, and returns its counts of evicted blobs.
func (s *evictedSite) Check(status int, args string) fsck.Evicted {
	s.T.Helper()
	var report fsck.Report
	s.JSON(status, args, &report)
	require.Len(s.T, report.Findings, report.Evicted.Lost, args)
	return report.Evicted
}

func (s *evictedSite) ObjectKey(layer int) string {
	objects := BlobObjects(s.T, s.Fake.Client(s.T), s.Layers[layer])
	require.Len(s.T, objects, 1)
	return objects[0].Key
}
