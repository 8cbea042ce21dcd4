package server

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/exposure"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/server/ready"
	"github.com/elliptics-registry/elliptics-registry/internal/server/traffic"
)

// This file compares the configuration with the store's marker (see package exposure). The marker
// of a data directory is read first of all. Groups and clusters may be unreachable at the start, so
// requests are refused until their marker has been read, and a late refusal stops the server. If
// the marker appears only afterwards, the server refuses requests, but keeps running, because its
// cluster may need it for a quorum.

const (
	// markerTimeout limits how long unreachable storage delays the start.
	markerTimeout = 2 * time.Second
	markerRetry   = time.Second
	// markerInterval leaves time for a read within the five seconds that the manual promises.
	markerInterval = 2 * time.Second
)

// checkMarkerFile refuses a data directory whose logins the configuration has lost.
func (s *Server) checkMarkerFile(habits *traffic.Habits) (err error) {
	if s.settings.Storage.Embedded == "" {
		return nil
	}
	if s.markerFile, err = exposure.ReadFile(s.settings, habits.HadSection); err != nil {
		return err
	}
	return s.markerFile.Check(s.settings)
}

// checkMarkerRecord does the same for groups, and for a cluster, whose new members have no file. It
// returns nil if the storage does not answer.
func (s *Server) checkMarkerRecord(ctx context.Context) error {
	if s.settings.Storage.Embedded != "" && s.storage.Cluster == nil {
		return nil
	}
	s.markerRecord = exposure.NewRecord(s.settings, s.storage.Store())
	return refusalOf(ctx, s.markerRecord.Check)
}

// refusalOf runs a check of the store. It ignores other errors, because requests repeat the check.
func refusalOf(ctx context.Context, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, markerTimeout)
	defer cancel()
	if err := check(ctx); isRefusal(err) {
		return err
	}
	return nil
}

func isRefusal(err error) bool { return errors.As(err, new(exposure.Refusal)) }

// updateMarker records the logins of this start. It retries and watches the record in the
// background.
func (s *Server) updateMarker(ctx context.Context) (stop func()) {
	if err := s.markerFile.Update(s.settings, s.registry.Files); err != nil {
		s.log.Warn("cannot record the logins in the data directory, so a start without them may not be refused", "error", err)
	}
	if s.markerRecord == nil {
		return func() {}
	}
	first, cancel := context.WithTimeout(context.WithoutCancel(ctx), markerTimeout)
	defer cancel()
	err := s.updateMarkerRecord(first)
	if err == nil {
		return loop.Start(ctx, s.watchMarkerRecord)
	}
	s.log.Warn("cannot compare the logins with the store's record of them; will try again", "error", err)
	return loop.Start(ctx, s.retryMarkerRecord)
}

func (s *Server) updateMarkerRecord(ctx context.Context) error {
	if err := s.markerRecord.Check(ctx); err != nil {
		return err
	}
	if options.ReadOnly(s.config) {
		return nil
	}
	return s.markerRecord.Update(ctx)
}

func (s *Server) retryMarkerRecord(ctx context.Context) {
	for range loop.Every(ctx, markerRetry) {
		err := s.updateMarkerRecord(ctx) // Other checks report a failing storage.
		if isRefusal(err) {
			s.failed <- err
			return
		}
		if err == nil {
			s.watchMarkerRecord(ctx)
			return
		}
	}
}

// watchMarkerRecord closes a registry without logins once another one has stored the marker.
func (s *Server) watchMarkerRecord(ctx context.Context) {
	if !s.markerRecord.NeedsWatching() {
		return
	}
	for range loop.Every(ctx, markerInterval) {
		// A member that serves pulls without a quorum must also obey its own copy of the marker.
		if exists, err := s.markerRecord.Exists(ready.TolerateStale(ctx, &s.settings.Storage)); err == nil && exists {
			s.ready.SetLacksLogins()
			s.log.Error("another registry has added logins to this store, so this one refuses all requests; restart it with the same logins")
			return
		}
	}
}

// requireMarker refuses a request unless the store's marker permits this configuration.
func (s *Server) requireMarker(r *http.Request) *api.Problem {
	if s.markerRecord == nil {
		return nil
	}
	if err := s.markerRecord.Check(r.Context()); err != nil {
		return api.Unavailable(cmp.Or(backend.Reason(err), "the registry cannot serve this storage: see its log"), nil)
	}
	return nil
}

// requireMarkerForPage is like requireMarker, but exempts the pages that explain an outage.
func (s *Server) requireMarkerForPage(r *http.Request) *api.Problem {
	page := strings.TrimPrefix(r.URL.Path, "/ui/")
	if page == "status" || page == "cluster" || page == "login" || strings.HasPrefix(page, "assets/") {
		return nil
	}
	return s.requireMarker(r)
}
