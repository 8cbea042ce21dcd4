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

// pushSmall pushes a new image with a config and the given number of new, small layers.
func (s *site) pushSmall(tag string, layers int) { s.pushOnLayers(tag, tag, layers) }

// pushOnLayers pushes an image with a new config, and with the layers of the image "base".
func (s *site) pushOnLayers(tag, base string, layers int) {
	push := func(mediaType string, content []byte) v1.Descriptor {
		require.True(s.t, s.pushBlob("app", content, 1))
		return describe(mediaType, content)
	}
	config := push(v1.MediaTypeImageConfig, fmt.Appendf(nil, `{"author":%q}`, tag))
	m := document{MediaType: v1.MediaTypeImageManifest, Config: &config}
	for n := range layers {
		m.Layers = append(m.Layers, push(v1.MediaTypeImageLayer, fmt.Appendf(nil, "%s %d", base, n)))
	}
	require.True(s.t, s.pushManifest(ref{"app", tag}, encode(m)))
}

// Each request takes one simulated millisecond, so the duration counts the serial round trips.
func TestRequestsOfASmallPush(t *testing.T) {
	for _, c := range []struct {
		name, base           string
		options              hostOptions
		roundTrips, requests int
	}{
		{"new layers", "second", hostOptions{}, 108, 200},
		{"old layers with a cache", "first", hostOptions{cache: true}, 47, 106},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHostWith(t, c.options)
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, h, 1)
				var before, roundTrips int
				s.serving(func() {
					s.pushSmall("first", 3)
					synctest.Wait()
					before = s.groups.Calls
					s.groups.SetFaults(nil, func() time.Duration { return time.Millisecond })
					began := time.Now()
					s.pushOnLayers("second", c.base, 3)
					roundTrips = int(time.Since(began) / time.Millisecond)
					time.Sleep(time.Second) // The count of requests includes those in the background.
				})
				t.Log("round trips:", roundTrips, "requests:", s.groups.Calls-before)
				require.LessOrEqual(t, roundTrips, c.roundTrips)
				require.LessOrEqual(t, s.groups.Calls-before, c.requests)
			})
		})
	}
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
