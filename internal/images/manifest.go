package images

import (
	"context"
	"errors"
	"fmt"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Manifest looks up a manifest by digest, and fails with ErrManifestUnknown if there is none. It
// costs one read, plus a second read if the manifest is larger than 64 KiB.
func (s *Store) Manifest(ctx context.Context, repository string, d digest.Digest) (*db.Manifest, error) {
	if err := CheckDigest(d); err != nil {
		return nil, err
	}
	rec, err := s.records.Read(ctx, db.ManifestKey(repository, d))
	if err != nil {
		return nil, err
	}
	return s.manifest(ctx, repository, d, rec)
}

// manifest is like Manifest, but takes a record that was already read.
func (s *Store) manifest(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (*db.Manifest, error) {
	if !db.Visible(rec) {
		return nil, fmt.Errorf("%s: %w in %s", d, ErrManifestUnknown, repository)
	}
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	m.Content, err = s.db.Content(ctx, rec)
	return m, err
}

// Tagged looks up a manifest by tag, or fails with ErrManifestUnknown. It reads the tag and, in the
// same request, the manifest that the tag pointed to when this process last read it. That saves a
// round trip if the tag has not moved.
func (s *Store) Tagged(ctx context.Context, repository, tag string) (*db.Manifest, error) {
	if err := CheckTag(tag); err != nil {
		return nil, err
	}
	key := db.TagKey(repository, tag)
	last := format.Timestamp(0)
	for {
		names := []string{key}
		guess := s.targets.get(key)
		if guess != "" {
			names = append(names, db.ManifestKey(repository, guess))
		}
		records, err := s.records.ReadAll(ctx, names...)
		if err != nil {
			return nil, err
		}
		// If the guess was right and the manifest exists, use the record that was read with the
		// tag. If the manifest seemed missing, read it again. The two reads are not atomic, so a
		// push may have stored the manifest and set the tag between them.
		if guess != "" && db.PointsTo(records[0], guess) && db.Visible(records[1]) {
			return s.manifest(ctx, repository, guess, records[1])
		}
		t, err := db.ParseTagState(repository, tag, records[0])
		if err != nil {
			return nil, err
		}
		if t.Digest == "" {
			return nil, fmt.Errorf("%s:%s: %w", repository, tag, ErrManifestUnknown)
		}
		s.targets.set(key, t.Digest)
		rec, err := s.records.Read(ctx, db.ManifestKey(repository, t.Digest))
		if err != nil {
			return nil, err
		}
		if !db.Restorable(rec) {
			return s.manifest(ctx, repository, t.Digest, rec)
		}
		// The tag points to a deleted manifest. Usually, the tag has just been deleted too, so loop
		// once more to read the tag again.
		//
		// If the tag is still the same on the second read, the deletion has missed a concurrent
		// push of the tag. That push should restore the manifest, but it may have crashed, so
		// restore the manifest here.
		if t.Record.Timestamp == last {
			if rec, err = s.bringBack(ctx, repository, t.Digest, rec); err != nil {
				return nil, err
			}
			return s.manifest(ctx, repository, t.Digest, rec)
		}
		last = t.Record.Timestamp
	}
}

// bringBack restores a manifest that a tag or an index needs, but that has been deleted or is being
// deleted. It returns the manifest's record after the attempt.
func (s *Store) bringBack(ctx context.Context, repository string, d digest.Digest, rec *format.Record) (*format.Record, error) {
	p, err := s.restoration(ctx, repository, d, rec, "")
	if err != nil {
		return nil, err
	}
	if _, err := p.run(ctx); err != nil && !errors.As(err, new(*MissingError)) {
		return nil, err
	}
	return s.records.Read(ctx, rec.Name)
}

// BringBack restores a deleted manifest that a tag still points to.
func (s *Store) BringBack(ctx context.Context, repository string, d digest.Digest, rec *format.Record) error {
	_, err := s.bringBack(ctx, repository, d, rec)
	return err
}

// restoration returns a push request (a put) that, when run, stores the deleted manifest rec again
// with its original content and metadata.
func (s *Store) restoration(ctx context.Context, repository string, d digest.Digest, rec *format.Record, actor string) (*put, error) {
	m, err := db.DescribeManifest(d, rec)
	if err != nil {
		return nil, err
	}
	if m.Content, err = s.db.Content(ctx, rec); err != nil {
		return nil, err
	}
	doc, err := s.db.ParseManifest(m.Content, m.MediaType)
	if err != nil {
		return nil, fmt.Errorf("%s@%s violates the present rules for manifests: %w", repository, d, err)
	}
	m.AllowMissing(doc)
	if !db.Visible(rec) && m.Pushed.Equal(rec.Mtime.Time()) {
		// m.Pushed was taken from the record's Mtime, which now holds the time of the deletion.
		// Recover the time of the push from the timestamp of the deleted version.
		m.Pushed = db.DeletedVersion(rec).Time()
	}
	return &put{
		PutManifest: PutManifest{Content: m.Content, MediaType: m.MediaType, Digest: d, By: m.By, Origin: m.Origin, Way: permit.Completion},
		store:       s, repository: repository, doc: doc, key: rec.Name, absent: m.Absent, firstPushed: m.FirstPushed,
		restore: &restoration{by: actor, pushed: m.Pushed},
	}, nil
}
