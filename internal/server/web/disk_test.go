package web

import (
	"context"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestPartsAddUpToTheDisk(t *testing.T) {
	require.Equal(t, &DiskUsage{Images: 30, Deleted: 10, Trash: 5, Other: 35, Free: 20, Size: 100},
		divideDisk(&SpaceTotal{Bytes: 540, Unused: 10, Evicted: 500}, 5, Disk{Used: 50, Free: 20, Size: 100}))

	random := rand.New(rand.NewPCG(1, 2))
	size := func() int64 { return random.Int64N(100) }
	for range 1000 {
		disk := Disk{Used: size(), Free: size(), Size: 1 + size()}
		var sum int64
		for _, part := range divideDisk(&SpaceTotal{Bytes: size(), Unused: size(), Evicted: size()}, size(), disk).Parts() {
			require.GreaterOrEqual(t, part.Bytes, int64(0))
			sum += part.Bytes
		}
		require.Equal(t, disk.Size, sum)
	}
}

func TestAdministratorsSeeWhatFillsTheDisk(t *testing.T) {
	var storage Cluster
	s := newSite(t, func(o *Options) { o.Cluster = func(context.Context) Cluster { return storage } })
	layer := imagestest.Random(1<<20, 1)
	s.build(string(layer), "1")
	id, err := s.images.StartUpload(t.Context(), "app")
	require.NoError(t, err)
	_, err = s.images.Append(t.Context(), "app", id, 0, "sha256", strings.NewReader(string(layer)))
	require.NoError(t, err)
	require.NoError(t, s.images.CancelUpload(t.Context(), "app", id))

	disks := []Disk{{Used: 3 << 20, Free: 4 << 20, Size: 8 << 20}}
	for name, test := range map[string]struct {
		storage Cluster
		parts   int
	}{
		"single server": {Cluster{Replicas: make([]Replica, 1), Disks: disks}, 5},
		"cluster":       {Cluster{Machines: make([]Machine, 3), Disks: disks}, 5},
		"groups":        {Cluster{Replicas: make([]Replica, 3), Disks: disks}, 3},
	} {
		storage = test.storage
		var v SpacePage
		s.view("/ui/space", &v)
		require.Equal(t, v.Total.Bytes, v.Disk.Images, name)
		require.EqualValues(t, len(layer), v.Disk.Trash, name)
		require.Equal(t, test.parts, strings.Count(s.expect(http.StatusOK, "/ui/space"), "<rect"), name)
	}
	s.people.viewer.Admin = false
	var v SpacePage
	s.view("/ui/space", &v)
	require.Nil(t, v.Disk)
}
