package mirror_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// The limits apply from the start of the cache, before anything has been fetched again.
func TestEvictionSkipsListedImages(t *testing.T) {
	for name, limits := range map[string]mirrorcache.Options{
		"keep":  {Keep: func(string) time.Duration { return time.Hour }},
		"space": {Space: 1},
		"disk":  {Disk: func() mirrorcache.Disk { return mirrorcache.Disk{Lacks: 1 << 30} }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const app = "upstream.example/app"
				time.Sleep(time.Until(images.ClockFloor))
				o, s := virtualMirror(t, "upstream.example")
				platform, _ := o.image(t, "app", []byte("listed by its index's tag"))
				o.index(t, "app:listed", platform)
				pinned, _ := o.image(t, "app", []byte("listed by its digest"))
				o.image(t, "app:other", []byte("not listed"))
				for _, reference := range []string{"listed", pinned.String(), "other"} {
					s.pullImage(app, reference)
				}
				o.setFault(dropsConnection)
				time.Sleep(2 * time.Hour)

				limits.Listed = []images.ImageRef{{Repository: app, Tag: "listed"}, {Repository: app, Digest: pinned}, {Repository: app, Tag: "uncached"}}
				defer mirrorcache.New(s.store, limits).Start()()
				time.Sleep(time.Minute)
				require.Equal(t, platform, s.pullImage(app, "listed"))
				require.Equal(t, pinned, s.pullImage(app, pinned.String()))
				s.refused(app+"/manifests/other", http.StatusBadGateway, "UNAVAILABLE")
			})
		})
	}
}
