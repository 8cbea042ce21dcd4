package registry

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/task"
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
	h.trailDir = dir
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
		err = h.Trail.EndPause(h.Settings.Config.Log.Keep, h.Storage.Node != nil && h.Storage.Cluster == nil)
	} else {
		err = dir.NotePause()
	}
	if err != nil {
		h.log.Warn("the audit trail cannot record when it was turned off or stopped", "error", err)
	}
	if c := h.Storage.Cluster; c != nil {
		c.ServeTrail(func(ctx context.Context, request []byte) ([]byte, error) { return trail.Answer(ctx, own, request) })
	}
	h.AuditSearch = &auditsearch.Searcher{Places: func() []trail.Place { return h.trailPlaces(own, b) }, IsOff: h.Trail == nil}
	h.AuditSearch.Scope, h.AuditSearch.Lacks = h.trailScope(own.Machine, b)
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

// trailScope returns the sentences for auditsearch.Searcher.
func (h *Registry) trailScope(machine string, b *layout.Bucket) (scope, lacks string) {
	isOnGroups := h.Storage.Node == nil
	switch {
	case b != nil && isOnGroups:
		return "The records of other machines appear up to five minutes late, and those of read-only machines never.",
			fmt.Sprintf("Of the machines other than %q, the last five minutes may be missing, and the read-only ones are missing entirely.", machine)
	case b != nil:
		return "", ""
	case isOnGroups:
		return "Without a bucket, the trail has only the requests that this machine served.",
			fmt.Sprintf("The records of all machines other than %q are missing, because the registry has no bucket.", machine)
	}
	return "Without a bucket, a lost machine takes its records along.", ""
}

// keepTrail maintains the trail in the background, until Close. b may be nil.
func (h *Registry) keepTrail(b *layout.Bucket) {
	if h.Trail == nil {
		return
	}
	keeper := &trail.Keeper{Writer: h.Trail, Keep: h.Settings.Config.Log.Keep, IsPaused: h.Collector.Clock().IsPaused, Logger: h.log}
	if b != nil && !options.ReadOnly(h.Settings.Config) {
		keeper.Bucket = trail.Bucket{Client: b}
		keeper.Backup = h.Backup
	}
	h.startKeeper(keeper, h.Records.Tasks().Task("audit trail"))
}

func (h *Registry) startKeeper(keeper *trail.Keeper, passes *task.Task) {
	stop := loop.Start(context.Background(), func(ctx context.Context) { keeper.Run(ctx, passes) })
	h.finishTrail = func(ctx context.Context) error {
		stop()
		return keeper.Finish(ctx)
	}
}

func (h *Registry) closeTrail() {
	if h.Trail == nil {
		return
	}
	if err := h.Trail.Close(); err != nil {
		h.log.Error("records of the audit trail are lost", "error", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), finalUploadTimeout)
	defer cancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := h.trailDir.NoteStop(); err != nil {
			h.log.Warn("the audit trail cannot record when the server has stopped", "error", err)
		}
		if h.finishTrail == nil {
			return
		}
		if err := h.finishTrail(ctx); err != nil {
			h.log.Warn("the bucket lacks the end of the audit trail until the next start", "error", err)
		}
	}()
	select {
	case <-done:
	case <-time.After(finalUploadTimeout + time.Second): // A hung disk ignores contexts.
		h.log.Warn("the disk of the audit trail does not answer; the server stops without waiting for it")
	}
}
