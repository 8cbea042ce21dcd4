// Package auditsearch finds events in the audit log. Every machine writes its own log, so in a
// cluster, each member searches its file, and the member that was asked merges their results.
package auditsearch

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web/display"
)

// Query selects events. The members of a cluster exchange it, so its JSON must stay compatible.
type Query struct {
	Words       []string  `json:"words,omitempty"` // in lower case; an event must have all of them
	Since       time.Time `json:"since,omitzero"`  // inclusive; zero means no limit
	Before      time.Time `json:"before,omitzero"` // exclusive; zero means no limit
	HideRoutine bool      `json:"hideRoutine,omitempty"`
	Limit       int       `json:"limit"` // the maximum number of events
}

// result is what one machine has found. Like Query, it must stay compatible.
type result struct {
	Events  []Event `json:"events,omitempty"` // newest first
	HasMore bool    `json:"hasMore,omitempty"`
	Notice  string  `json:"notice,omitempty"` // why a part of the log was not searched
}

// Log is one machine's audit log, such as an *access.Audit.
type Log interface {
	Backward(before time.Time, each func(access.Record) bool) error
}

// Members searches the logs of all members, as a *cluster.Cluster does.
type Members interface {
	SearchAudit(ctx context.Context, query json.RawMessage) []cluster.AuditAnswer
}

// Searcher searches a registry's audit log. It is safe for concurrent use.
type Searcher struct {
	Log     Log
	Members Members // nil outside a cluster
	// HasUnknownPeers is true on Elliptics groups, where other registries may use the same storage.
	HasUnknownPeers bool
	Logger          *slog.Logger
}

// Search returns the newest events that match a query, newest first. The notices explain which
// events may be missing.
func (s *Searcher) Search(ctx context.Context, q Query) (_ []Event, notices display.Notices, _ error) {
	var found result
	if s.Members == nil {
		found = s.searchLog(q)
	} else {
		query, err := json.Marshal(q)
		if err != nil {
			return nil, nil, err
		}
		found = merge(s.Members.SearchAudit(ctx, query), q.Limit, &notices)
	}
	if found.HasMore {
		notices.Add("Only the newest %d matching events are shown.", q.Limit)
	}
	if found.Notice != "" {
		notices.Add("%s", found.Notice)
	}
	if s.HasUnknownPeers && found.Notice != noticeNoFile {
		notices.Add("This log has only the requests that this machine served. Every machine keeps its own audit log.")
	}
	return found.Events, notices, nil
}

// Answer searches only this machine's log, for cluster.Cluster.ServeAudit.
func (s *Searcher) Answer(query json.RawMessage) (json.RawMessage, error) {
	var q Query
	if err := json.Unmarshal(query, &q); err != nil {
		return nil, err
	}
	return json.Marshal(s.searchLog(q))
}

const noticeNoFile = "There is no audit log to show. Set log.audit to the name of a file."

func (s *Searcher) searchLog(q Query) (found result) {
	err := s.Log.Backward(q.Before, func(r access.Record) bool {
		switch e := eventOf(r); {
		case e.Time.Before(q.Since):
			return false
		case !e.matches(q.Words), q.HideRoutine && e.isRoutine():
		case len(found.Events) >= q.Limit:
			found.HasMore = true
			return false
		default:
			found.Events = append(found.Events, e)
		}
		return true
	})
	switch {
	case errors.Is(err, access.ErrNoAuditFile):
		found.Notice = noticeNoFile
	case errors.Is(err, access.ErrAuditLimit):
		found.Notice = "Only 8 MiB of the log were searched. Choose an earlier end date to search older events."
	case err != nil:
		s.Logger.Warn("cannot read the audit log", "error", err)
		found.Notice = "The audit log could not be read. The registry's log has the reason."
	}
	return found
}

// merge returns the newest events of all members, and adds a notice for each incomplete answer.
func merge(answers []cluster.AuditAnswer, limit int, notices *display.Notices) (all result) {
	for _, a := range answers {
		var found result
		err := a.Err
		if err == nil {
			err = json.Unmarshal(a.Result, &found)
		}
		if err != nil {
			notices.Add("The events of the machine %q are missing: %v.", a.Machine, err)
			continue
		}
		if found.Notice != "" {
			notices.Add("Machine %q: %s", a.Machine, found.Notice)
		}
		for _, e := range found.Events {
			e.Machine = a.Machine
			all.Events = append(all.Events, e)
		}
		all.HasMore = all.HasMore || found.HasMore
	}
	slices.SortStableFunc(all.Events, func(a, b Event) int { return b.Time.Compare(a.Time) })
	if len(all.Events) > limit {
		all.Events = all.Events[:limit]
		all.HasMore = true
	}
	return all
}
