package restore

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Saved is a manifest or a tag in a snapshot.
type Saved struct {
	Image   images.ImageRef
	Version format.Timestamp // the timestamp of its record
	Target  digest.Digest    // the manifest that a tag points to

	add func(context.Context, *images.RepositoryLoader) error
}

// Reload writes the record again, but not the blobs. The store may be in use, because the record
// keeps its timestamp, and so loses to every later change, with the error kv.ErrStale.
func (s Saved) Reload(ctx context.Context, store *images.Store) error {
	loader, err := store.NewLoader().Repository(s.Image.Repository)
	if err != nil {
		return err
	}
	if err := s.add(ctx, loader); err != nil {
		return err
	}
	return loader.Flush(ctx)
}

// EachSaved calls f for the manifests of each repository, and then for its tags. It omits the tags
// that were deleted, or that have fallen back to an earlier image.
func (s *Source) EachSaved(f func(Saved) error) error {
	skipped := make(map[images.ImageRef]bool)
	for _, p := range s.Skipped {
		skipped[images.ImageRef{Repository: p.Repository, Tag: p.Tag}] = true
	}
	for name, r := range s.repositories {
		for _, m := range r.manifests {
			add := func(ctx context.Context, l *images.RepositoryLoader) error { return s.reloadManifest(ctx, l, r, m) }
			if err := f(Saved{images.ImageRef{Repository: name, Digest: m.digest}, m.times.Version, "", add}); err != nil {
				return err
			}
		}
		for _, t := range r.tags {
			image := images.ImageRef{Repository: name, Tag: t.name}
			if t.digest == "" || skipped[image] {
				continue
			}
			line, err := s.readTag(t)
			if err != nil {
				return err
			}
			add := func(ctx context.Context, l *images.RepositoryLoader) error {
				return l.AddTag(ctx, t.name, line.States, line.TagTimes, func(d digest.Digest) bool { return d == t.digest })
			}
			if err := f(Saved{image, line.Version, t.digest, add}); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *Source) reloadManifest(ctx context.Context, l *images.RepositoryLoader, r *repository, m *manifest) error {
	content, err := s.spool.read(m.content)
	if err != nil {
		return err
	}
	loaded, err := l.ParseLoaded(m.digest, content, m.mediaType.Value())
	if err != nil {
		return err
	}
	loaded.ManifestTimes = m.times
	for _, ref := range loaded.Document.References {
		if ref.Child && r.manifest(ref.Digest) == nil {
			loaded.Absent = append(loaded.Absent, ref.Digest)
		}
	}
	return l.AddManifest(ctx, loaded)
}
