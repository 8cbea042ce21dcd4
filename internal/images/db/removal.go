package db

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Removal records the removal of a repository. The manifests that it has deleted are stored in a
// separate list (see Removal.ManifestsList), so that an undelete can restore them.
type Removal struct {
	Started time.Time  `json:"begun"`
	Ended   *time.Time `json:"ended,omitempty"` // nil if the removal has not finished
	By      string     `json:"by,omitempty"`
}

// ID identifies the removal within its repository.
func (r *Removal) ID() string { return strconv.FormatInt(r.Started.UnixNano(), 10) }

// ManifestsList returns the key of the list of the manifests that this removal has deleted.
func (r *Removal) ManifestsList(repository string) string { return RemovedList(repository, r.ID()) }

// Includes reports whether all of the given records were deleted by this removal of the repository,
// judging by the times of their deletion.
func (r *Removal) Includes(records ...*format.Record) bool {
	return r != nil && !slices.ContainsFunc(records, func(rec *format.Record) bool {
		at := rec.Mtime.Time()
		return at.Before(r.Started) || r.Ended != nil && at.After(*r.Ended)
	})
}

func ParseRemoval(repository string, rec *format.Record) (*Removal, error) {
	r := new(Removal)
	if err := json.Unmarshal(rec.Inline, r); err != nil {
		return nil, fmt.Errorf("record of the removal of %s: %w", repository, err)
	}
	return r, nil
}

// ReadRemoval returns the most recent removal of a repository, or nil if none is recorded.
func (db *DB) ReadRemoval(ctx context.Context, repository string) (*Removal, error) {
	rec, err := db.records.Read(ctx, RemovalKey(repository))
	if err != nil {
		return nil, err
	}
	if !Visible(rec) {
		return nil, nil
	}
	return ParseRemoval(repository, rec)
}
