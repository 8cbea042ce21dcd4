package images

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Owner describes the source of a followed repository. Only the follower may write to the
// repository. A repository that is not followed has the zero Owner, or an Owner with Promoted set.
type Owner struct {
	Source     string `json:"source"`     // the name of the source in the configuration
	URL        string `json:"url"`        // the address of the source, for messages
	Repository string `json:"repository"` // the name of the repository at the source
	// Via lists the IDs of the registries that the images have passed through, as far as they are
	// known. This registry does not let these registries follow the repository, because that would
	// replicate the images in a loop.
	Via []string `json:"via,omitempty"`
	// Since is when replication from the source began or was resumed. The follower does not
	// overwrite a local change that was made after this time.
	Since time.Time `json:"since"`
	// Promoted is set after a failover. The repository then accepts pushes.
	Promoted bool `json:"promoted,omitempty"`
	// Repair asks the follower to fetch lost layers and manifests from the source again. The
	// follower clears the flag after it has fetched them.
	Repair bool `json:"repair,omitempty"`

	record *format.Record
}

// Followed reports whether the repository is currently replicated from another registry. If so, it
// refuses pushes and deletions by users.
func (o *Owner) Followed() bool { return o.Source != "" && !o.Promoted }

// PromotedAt returns the time of the promotion, or zero if the repository is not promoted. A
// restore writes the record again, and so moves this time to that of the restore.
func (o *Owner) PromotedAt() time.Time {
	if !o.Promoted || o.record == nil {
		return time.Time{}
	}
	return o.record.Mtime.Time()
}

// IsDamaged reports whether the stored owner is unreadable. The fields are then empty.
func (o *Owner) IsDamaged() bool { return db.Damaged(o.record) }

// FollowedBy reports whether the repository follows the named source.
func (o *Owner) FollowedBy(source string) bool { return o.Followed() && o.Source == source }

// followActorPrefix begins the user name of a follower. A real user cannot get such a name, because
// Author quotes any name that begins with a parenthesis.
const followActorPrefix = "(follow "

// FollowActor returns the user name under which the follower of a source makes its changes.
func FollowActor(source string) string { return followActorPrefix + source + ")" }

// IsFollowActor reports whether a user name is a result of FollowActor.
func IsFollowActor(user string) bool { return strings.HasPrefix(user, followActorPrefix) }

func parseOwner(rec *format.Record) (Owner, error) {
	o := Owner{record: rec}
	if !db.Visible(rec) {
		return o, nil
	}
	if err := json.Unmarshal(rec.Inline, &o); err != nil {
		return o, fmt.Errorf("record %s: %w", rec.Name, err)
	}
	return o, nil
}

// vias returns, for each of the given repositories that is replicated from another registry, the
// IDs of the registries that its images have passed through.
func (s *Store) vias(ctx context.Context, repositories []string) (map[string][]string, error) {
	followed, err := s.records.List(ctx, db.FollowedList)
	if err != nil {
		return nil, err
	}
	candidates := slices.DeleteFunc(slices.Clone(repositories), func(name string) bool { return !followed.Has(name) })
	via := make(map[string][]string, len(candidates))
	return via, s.eachRecord(ctx, candidates, db.OwnerKey, func(name string, rec *format.Record) error {
		o, err := parseOwner(rec)
		if o.Followed() {
			via[name] = o.Via
		}
		return err
	})
}

// Owner returns the source registry from which a repository is replicated. The fields of the result
// are empty if the repository has never had a source.
func (s *Store) Owner(ctx context.Context, repository string) (Owner, error) {
	rec, err := s.records.Read(ctx, db.OwnerKey(repository))
	if err != nil {
		return Owner{}, err
	}
	return parseOwner(rec)
}

// SetOwner stores an Owner that the caller has read with the method Owner and then modified. It
// fails with kv.ErrStale if the stored owner has changed since it was read.
func (s *Store) SetOwner(ctx context.Context, repository string, o Owner) error {
	ctx, cancel := s.db.DetachFreeing(ctx) // a failover must work on a full disk
	defer cancel()
	value, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return s.records.Replace(ctx, &format.Record{State: format.StateLive, Mtime: s.records.Now(), Name: db.OwnerKey(repository), Inline: value}, o.record)
}

// Recheck queues the repository for the follower's next pass, and returns the timestamp of its new
// or renewed entry in db.FollowedList.
func (s *Store) Recheck(ctx context.Context, repository string) (format.Timestamp, error) {
	ctx, cancel := s.db.DetachFreeing(ctx)
	defer cancel()
	ts := s.records.Now()
	return ts, s.records.Append(ctx, db.FollowedList, format.Add(repository, ts))
}
