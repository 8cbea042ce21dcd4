package server

import (
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
)

// cacheOptions returns the size and age limits of the cache for the registries
// in the mirror section.
func cacheOptions(c *config.Config) gc.CacheOptions {
	of := func(repository string) *config.MirroredRegistry {
		name, _, _ := strings.Cut(repository, "/")
		for i := range c.Mirror.Registries {
			if r := &c.Mirror.Registries[i]; r.Name == name {
				return r
			}
		}
		return nil
	}
	return gc.CacheOptions{
		Space: int64(c.Mirror.Space),
		Has: func(repository string) bool {
			r := of(repository)
			return r != nil && (len(r.Repositories) == 0 || policy.Patterns(r.Repositories).Match(strings.TrimPrefix(repository, r.Name+"/")))
		},
		Keep: func(repository string) time.Duration {
			if r := of(repository); r != nil {
				return r.Keep
			}
			return 0
		},
	}
}

const (
	// pushShare and maxPushShare determine how much disk space the mirror cache leaves free for pushes. It leaves
	// 1/pushShare of each disk, but at most maxPushShare bytes.
	pushShare    = 50
	maxPushShare = 8 << 30
	// After a write has failed for lack of space, the cache keeps trying to free refusedBytes for the duration
	// refusedTime. When the disks are on other machines, such a failure is the only sign that they are full.
	refusedTime  = time.Minute
	refusedBytes = 1 << 30
)

// spaceForPushes returns how many bytes the mirror cache should free so that
// pushes have enough disk space.
func spaceForPushes(opened *backend.Storage) (lacking int64) {
	if time.Since(opened.LastRefusal()) < refusedTime {
		lacking = refusedBytes
	}
	if opened.Node == nil {
		return lacking
	}
	for _, s := range opened.Node.Stores() {
		if s.Open && s.DiskBytes > 0 {
			lacking = max(lacking, min(s.DiskBytes/pushShare, maxPushShare)-s.FreeBytes)
		}
	}
	return lacking
}
