//go:build full

package calendar

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/importer"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/clocktest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/seedtest"
)

// forecastRules has one repository for each kind of rule.
const forecastRules = accessRules + `
  immutable: [{name: releases, repositories: ["*"], tags: [t0]}]
  retention:
    - {name: a, repositories: [a], tags: ["*"], newest: 2, pulled: 6d, untagged: 4d}
    - {name: b, repositories: [b], tags: ["*"], except: [t1], pushed: 5d}
    - {name: c, repositories: [c], tags: ["*"], newestimages: 2, pushed: 4d, pulled: 3d, untagged: 7d}`

// history is random traffic, and remembers every tag and image.
type history struct {
	*rand.Rand
	paths  map[string]string // the URL of each name in a forecast
	builds int
}

func (h *history) liveOneDay(s *site) {
	for range 9 {
		repository, tag := string(rune('a'+h.IntN(3))), fmt.Sprint("t", h.IntN(12))
		path := "/v2/" + repository + "/manifests/"
		isImmutable := tag == "t0" && h.paths[repository+":"+tag] != ""
		if h.IntN(3) == 0 || isImmutable {
			s.node.Status(http.MethodGet, path+tag)
			continue
		}
		h.builds++
		image := registrytest.Image(fmt.Sprint(h.builds))
		if h.IntN(3) == 0 {
			image = multiPlatform(fmt.Sprint(h.builds))
		}
		s.ci.Push(repository, image, tag)
		h.paths[repository+":"+tag] = path + tag
		h.paths[repository+"@"+image.Digest.String()] = path + image.Digest.String()
	}
	machines{s}.wait(s.t, 1, day)
}

// existing returns the names that a site serves. It reads as a scanner does, which is no pull.
func (h *history) existing(s *site) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(h.paths)), func(name string) bool {
		return s.scanner.Status(http.MethodHead, h.paths[name]) != http.StatusOK
	})
}

// After a move and some more days of work, all traffic stops. The server then deletes exactly what
// the forecast has listed, within two days of each date.
func TestCalendarOfForecast(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	clocktest.Test(t, func(t *testing.T) {
		seedtest.Run(t, "seed ", 0, 2, func(t *testing.T, seed uint64) {
			h := &history{Rand: rand.New(rand.NewPCG(seed, 0)), paths: make(map[string]string)}
			old := &origin{site: startSite(t, accessRules)}
			for range 6 {
				h.liveOneDay(old.site)
			}
			s := startSite(t, forecastRules)
			store := servertest.Images(t, s.server.Storage())
			store.SetRules(servertest.Load(t, s.config).Policy)
			report, err := fromFiles(t, old.exported())(store, importer.Options{}).Run(t.Context())
			require.NoError(t, err)
			require.Empty(t, report.Problems)
			old.stop()
			for range 1 + h.IntN(3) {
				h.liveOneDay(s)
			}
			h.checkForecast(s, gc.New(store, gc.Options{}))
		})
	})
}

func (h *history) checkForecast(s *site, collector *gc.Collector) {
	t := s.t
	forecast := make(map[string]time.Time)
	withTheirTags := make(map[string]bool) // the images that may go with a tag
	_, err := collector.ForecastRetention(t.Context(), nil, func(u gc.Upcoming) {
		require.False(t, u.IsUncertain)
		forecast[u.Name()] = u.From
		withTheirTags[u.Repository+"@"+u.Digest.String()] = u.Tag != ""
	})
	require.NoError(t, err)
	require.Greater(t, len(forecast), 10)

	deleted := make(map[string]time.Time)
	before := h.existing(s)
	for range 11 * day / (2 * step) {
		machines{s}.wait(t, 1, 2*step)
		after := h.existing(s)
		for _, name := range before {
			if !slices.Contains(after, name) && !withTheirTags[name] {
				deleted[name] = time.Now()
			}
		}
		before = after
	}
	require.Equal(t, slices.Sorted(maps.Keys(forecast)), slices.Sorted(maps.Keys(deleted)))
	for name, from := range forecast {
		require.WithinRange(t, deleted[name], from, from.Add(2*day), name)
	}
}
