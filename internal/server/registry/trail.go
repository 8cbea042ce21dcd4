package registry

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/server/auditsearch"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/trail"
)

// finalUploadTimeout limits how long a stopping server uploads the end of its audit trail.
const finalUploadTimeout = 3 * time.Second

// openTrail starts recording the audit trail, and sets up its search. b may be nil.
func (h *Registry) openTrail(b *layout.Bucket) {
	dir := trail.DirOf(h.Settings)
	own := trail.Place{Source: dir, Title: "this machine"}
	switch {
	case h.Storage.Cluster != nil:
		own.Machine = h.Storage.Cluster.Self().Name
	case h.Storage.Node == nil:
		own.Machine, _ = os.Hostname() // Records need no name.
	}
	var err error
	if trail.IsKept(h.Settings) {
		h.Trail = trail.NewWriter(dir, own.Machine, func() bool { return time.Since(h.Storage.LastRefusal()) < refusedTime })
		h.Audit = h.Audit.WithTrail(h.Trail)
		own.Source = h.Trail
		err = h.Trail.EndPause(h.Settings.Config.Log.Keep)
	} else {
		err = dir.NotePause()
	}
	if err != nil {
		h.log.Warn("the audit trail cannot record when it was turned off", "error", err)
	}
	if c := h.Storage.Cluster; c != nil {
		c.ServeTrail(func(ctx context.Context, request []byte) ([]byte, error) { return trail.Answer(ctx, own, request) })
	}
	h.AuditSearch = &auditsearch.Searcher{Places: func() []trail.Place { return h.trailPlaces(own, b) }, Scope: h.trailScope(b), IsOff: h.Trail == nil}
}

// trailPlaces returns the places that hold parts of the trail, the nearest first.
func (h *Registry) trailPlaces(own trail.Place, b *layout.Bucket) []trail.Place {
	places := []trail.Place{own}
	if c := h.Storage.Cluster; c != nil {
		others := c.OtherTrails()
		for _, name := range slices.Sorted(maps.Keys(others)) {
			places = append(places, trail.Place{Source: trail.Member(others[name]), Title: fmt.Sprintf("the machine %q", name), Machine: name})
		}
	}
	if b != nil {
		places = append(places, trail.Place{Source: trail.Bucket{Client: b}, Title: "the bucket"})
	}
	return places
}

func (h *Registry) trailScope(b *layout.Bucket) string {
	isOnGroups := h.Storage.Node == nil
	switch {
	case b != nil && isOnGroups:
		return "The records of other machines appear up to five minutes late, and those of read-only machines never."
	case b != nil:
		return ""
	case isOnGroups:
		return "Without a bucket, the trail has only the requests that this machine served."
	}
	return "Without a bucket, a lost machine takes its records along."
}

// keepTrail maintains the trail in the background, until Close. b may be nil.
func (h *Registry) keepTrail(b *layout.Bucket) {
	if h.Trail == nil {
		return
	}
	h.keeper = &trail.Keeper{Writer: h.Trail, Keep: h.Settings.Config.Log.Keep, IsPaused: h.Collector.Clock().IsPaused, Logger: h.log}
	if b != nil && !options.ReadOnly(h.Settings.Config) {
		h.keeper.Bucket = trail.Bucket{Client: b}
		h.keeper.Backup = h.Backup
	}
	run := func(ctx context.Context) { h.keeper.Run(ctx, h.Records.Tasks().Task("audit trail")) }
	stop := loop.Start(context.Background(), run)
	h.closers = append(h.closers, func() { waitAtMost(finalUploadTimeout, stop) })
}

// waitAtMost calls f, but abandons it after the timeout, because a hung disk ignores contexts.
func waitAtMost(timeout time.Duration, f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

func (h *Registry) closeTrail() {
	if h.Trail == nil {
		return
	}
	if err := h.Trail.Close(); err != nil {
		h.log.Error("records of the audit trail are lost", "error", err)
	}
	if h.keeper == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), finalUploadTimeout)
	defer cancel()
	waitAtMost(finalUploadTimeout+time.Second, func() {
		if err := h.keeper.Finish(ctx); err != nil {
			h.log.Warn("the bucket lacks the end of the audit trail until the next start", "error", err)
		}
	})
}
