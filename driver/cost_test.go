//go:build full

package driver_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distribution/distribution/v3/registry/storage"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"
)

// pushSmall pushes a new image with a config and the given number of small layers.
func (s *site) pushSmall(tag string, layers int) {
	m := document{MediaType: v1.MediaTypeImageManifest}
	for n := range 1 + layers {
		content := fmt.Appendf(nil, `{"author":"%s %d"}`, tag, n)
		require.True(s.t, s.pushBlob("app", content, 1))
		m.Layers = append(m.Layers, describe(v1.MediaTypeImageLayer, content))
	}
	m.Config, m.Layers = &m.Layers[0], m.Layers[1:]
	m.Config.MediaType = v1.MediaTypeImageConfig
	require.True(s.t, s.pushManifest(ref{"app", tag}, encode(m)))
}

// The count includes the few requests that overlap with others.
func TestRequestsOfASmallPush(t *testing.T) {
	h := newHost(t)
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, h, 1)
		var before int
		s.serving(func() {
			s.pushSmall("first", 3)
			synctest.Wait()
			before = s.groups.Calls
			s.pushSmall("second", 3)
		})
		t.Log("requests:", s.groups.Calls-before)
		require.LessOrEqual(t, s.groups.Calls-before, 212)
	})
}

func TestRequestsOfACollectionOfOldImages(t *testing.T) {
	const images = 10
	h := newHost(t)
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, h, 1)
		s.serving(func() {
			for n := range images {
				s.pushSmall(fmt.Sprint(n), 0)
			}
		})
		time.Sleep(48 * time.Hour)
		before := s.groups.Calls
		succeeded, p := s.attempt(collectionWith(storage.GCOpts{}), crash{})
		require.True(t, succeeded)
		require.Empty(t, p.writes)
		t.Log("requests:", s.groups.Calls-before)
		require.LessOrEqual(t, s.groups.Calls-before, 17*images)
	})
}
