package images

import (
	"context"
	"errors"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/quorum"
)

// Reference is a blob or manifest that a manifest refers to.
type Reference struct {
	Digest    digest.Digest
	Size      int64 // in bytes, according to the manifest
	MediaType string
	Manifest  bool // the media type is that of a manifest or an index
	Child     bool // the reference is an entry of an index; BuildKit caches also list blobs there
	Optional  bool // the referring manifest is valid even if this object is missing
}

// CheckQuota fails with ErrDenied if the items would exceed a quota; see db.DB.CheckQuota.
func (s *Store) CheckQuota(ctx context.Context, repository string, items, expected []db.QuotaItem) error {
	return s.db.CheckQuota(ctx, repository, items, expected)
}

// References returns the media type of a manifest and its references, without duplicate digests.
// mediaTypeHint is the expected media type, or "" if it is unknown. Validation is as lenient as
// with PutManifest.Imported, and invalid content fails with ErrManifestInvalid.
func (s *Store) References(content []byte, mediaTypeHint string) (is string, references []Reference, err error) {
	doc, err := s.db.ParseManifest(content, mediaTypeHint)
	if err != nil {
		return "", nil, err
	}
	for _, r := range doc.References {
		references = append(references, Reference{
			Digest: r.Digest, Size: r.Size, MediaType: r.MediaType, Manifest: r.Child && db.IsManifestType(r.MediaType), Child: r.Child, Optional: r.Optional,
		})
	}
	return doc.MediaType, references, nil
}

// MarkPulled records that manifests were pulled today, for retention rules.
func (s *Store) MarkPulled(ctx context.Context, repository string, manifests ...digest.Digest) error {
	pulled := make(map[digest.Digest]bool, len(manifests))
	for _, d := range manifests {
		pulled[d] = true
	}
	return s.storePullsOf(ctx, repository, pulled)
}

// IsLost reports whether an error means that no group has an intact copy of the content.
func IsLost(err error) bool { return quorum.LostEverywhere(err) }

// IsUnavailable reports whether an error means that too few groups answered or accepted a write, or
// that the bucket is unavailable. A retry may help.
func IsUnavailable(err error) bool {
	return (errors.As(err, new(*quorum.Error)) && !IsLost(err)) || errors.Is(err, ErrBucketUnavailable)
}

// AddHistory gives an imported tag the history that it had before the import. The states must be
// ordered newest first, and all of them count as older than the tag's present state. AddHistory
// does nothing if the tag does not exist or already has a history.
func (s *Store) AddHistory(ctx context.Context, repository, tag string, states []db.TagChange) error {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	unlock, err := s.db.Lock(ctx, db.TagKey(repository, tag))
	if err != nil {
		return err
	}
	defer unlock()
	return s.db.Retry(ctx, "add the history of "+repository+":"+tag, func(ts format.Timestamp) error {
		t, err := s.db.ReadTag(ctx, repository, tag)
		if err != nil {
			return err
		}
		if t.Digest == "" || len(t.History) > 0 || len(states) == 0 {
			return nil
		}
		rec, err := (&db.Tag{Name: tag}).RecordWithHistory(repository, append([]db.TagChange{t.TagChange}, states...), ts)
		if err != nil {
			return err
		}
		return s.records.Replace(ctx, rec, t.Record)
	})
}

// DecideTag proposes d in the Paxos vote that chooses the permanent target of an immutable tag. It
// has no effect if a target was already chosen.
func (s *Store) DecideTag(ctx context.Context, repository, tag string, d digest.Digest) error {
	ctx, cancel := s.db.Detach(ctx)
	defer cancel()
	_, err := s.records.Decide(ctx, db.BallotKey(repository, tag), []byte(d))
	return err
}
