package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"
	"unique"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// catalog is an in-memory index of the manifests and tags that were read from snapshots. Their
// content is kept in a temporary file, the spool.
type catalog struct {
	spool   *spool
	selects func(repository string) bool
	seen    map[string]bool // the keys of the parts that were read

	repositories map[string]*repository
}

type repository struct {
	manifests []*manifest // ordered by digest
	tags      []tag       // from the oldest to the newest
}

type manifest struct {
	digest    digest.Digest
	mediaType unique.Handle[string]
	content   section
	times     images.ManifestTimes
	children  []digest.Digest
	missing   digest.Digest // a blob that the bucket lacks, or ""
}

type tag struct {
	name   string
	digest digest.Digest // "" for a deleted tag
	set    time.Time
	pushed time.Time // when the tag was last pushed
	line   section
}

func newCatalog(file *spool, selects func(repository string) bool) *catalog {
	return &catalog{spool: file, selects: selects, seen: make(map[string]bool), repositories: make(map[string]*repository)}
}

// manifest returns the manifest with the given digest, or nil if r is nil or lacks the manifest.
func (r *repository) manifest(d digest.Digest) *manifest {
	if r == nil {
		return nil
	}
	if i, ok := slices.BinarySearchFunc(r.manifests, d, func(m *manifest, d digest.Digest) int { return cmp.Compare(m.digest, d) }); ok {
		return r.manifests[i]
	}
	return nil
}

func (r *repository) sortManifests() {
	slices.SortStableFunc(r.manifests, func(a, b *manifest) int { return cmp.Compare(a.digest, b.digest) })
	r.manifests = slices.CompactFunc(r.manifests, func(a, b *manifest) bool { return a.digest == b.digest })
}

// repository returns a repository, which it creates on first use, or nil if it is not selected.
func (c *catalog) repository(name string) *repository {
	if c.repositories[name] == nil && c.selects(name) {
		c.repositories[name] = &repository{}
	}
	return c.repositories[name]
}

// read loads the manifests and tags of the named snapshot, and makes it the snapshot that the
// Source presents.
func (s *Source) read(ctx context.Context, name layout.Name) error {
	snapshot, err := s.load(ctx, s.catalog, name)
	if err != nil {
		return err
	}
	s.Snapshot, s.Time = name, snapshot.Time
	s.At = slices.MaxFunc([]time.Time{snapshot.Time, snapshot.Opened}, time.Time.Compare)
	if snapshot.Problems > 0 {
		s.Skipped = append(s.Skipped, images.Problem{
			Reason: fmt.Sprintf("the registry had %d damaged items when it wrote this snapshot; import any missing images from an earlier one", snapshot.Problems),
		})
	}
	return nil
}

// salvage is the fallback for a damaged snapshot: it loads the manifests and tags from the
// snapshot's intact parts, and lists the damaged parts in s.Skipped. It fails if no part is intact.
func (s *Source) salvage(ctx context.Context, name layout.Name) error {
	snapshot, err := s.bucket.ReadSnapshot(ctx, name)
	if err != nil {
		return err
	}
	snapshot.Parts = imageParts(snapshot)
	// Damage may show only at the end of a part, so check each part before using any of its lines.
	err = s.bucket.Each(ctx, len(snapshot.Parts), func(ctx context.Context, i int) error {
		if err := s.readPart(ctx, snapshot.Parts[i].Key, func(*layout.Line) error { return nil }); !isUnreadable(err) {
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(snapshot.Parts, func(p layout.Part) bool { return s.damaged[p.Key] == nil }) && len(snapshot.Parts) > 0 {
		return s.damaged[snapshot.Parts[0].Key]
	}
	for _, p := range snapshot.Parts {
		if err := s.damaged[p.Key]; err != nil {
			s.seen[p.Key] = true
			s.Skipped = append(s.Skipped, images.Problem{Reason: fmt.Sprintf("%v, so the manifests and tags in it are left out", err)})
		}
	}
	return s.read(ctx, name)
}

// imageParts returns the parts of a snapshot that hold manifests and tags.
func imageParts(snapshot *layout.Snapshot) []layout.Part {
	return slices.DeleteFunc(slices.Clone(snapshot.Parts), func(p layout.Part) bool { return p.Kind != "" })
}

// readPart calls f for each manifest and tag of a part, one call at a time. If the part is damaged,
// readPart records the error in s.damaged.
func (s *Source) readPart(ctx context.Context, key string, f func(*layout.Line) error) error {
	var facts []*layout.Line
	err := s.bucket.ReadPart(ctx, key, func(l *layout.Line) error {
		if isFact(l) {
			facts = append(facts, l)
			return nil
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		return f(l)
	})
	if err == nil {
		s.rememberMixed(key, facts)
	}
	// Do not record this part as damaged if its read was canceled. Parts are read concurrently, and
	// damage in another part cancels this read, which then fails with the other part's error.
	if isUnreadable(err) && ctx.Err() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.damaged[key] = err
	}
	return err
}

// load adds the manifests and tags of a snapshot to c. Snapshots share parts, so it skips the parts
// that c has already read for another snapshot.
func (s *Source) load(ctx context.Context, c *catalog, name layout.Name) (*layout.Snapshot, error) {
	snapshot, err := s.bucket.ReadSnapshot(ctx, name)
	if err != nil {
		return nil, err
	}
	parts := slices.DeleteFunc(imageParts(snapshot), func(p layout.Part) bool { return c.seen[p.Key] })
	if i := slices.IndexFunc(parts, func(p layout.Part) bool { return s.damaged[p.Key] != nil }); i >= 0 {
		return nil, s.damaged[parts[i].Key]
	}
	for _, p := range parts {
		c.seen[p.Key] = true
	}
	err = s.bucket.Each(ctx, len(parts), func(ctx context.Context, i int) error {
		return s.readPart(ctx, parts[i].Key, func(l *layout.Line) error { return s.add(c, l) })
	})
	for _, r := range c.repositories {
		r.sortManifests()
	}
	return snapshot, err
}

func (s *Source) add(c *catalog, l *layout.Line) (err error) {
	if l.Manifest != nil {
		return s.addManifest(c, l.Manifest)
	}
	r := c.repository(l.Tag.Repository)
	if r == nil {
		return nil
	}
	t := tag{name: l.Tag.Name}
	if len(l.Tag.States) > 0 {
		t.digest = l.Tag.States[0].Digest
		t.set = l.Tag.States[0].Set
		t.pushed = l.Tag.LastPush()
	}
	t.line, err = c.spool.appendLine(*l)
	r.tags = append(r.tags, t)
	return err
}

func (s *Source) addManifest(c *catalog, l *layout.Manifest) (err error) {
	r := c.repository(l.Repository)
	if r == nil {
		return nil
	}
	m := &manifest{digest: l.Digest, mediaType: unique.Make(l.MediaType), children: l.Children, times: l.ManifestTimes}
	for _, d := range l.Blobs {
		var objects []object
		if db.ValidateDigest(d) == nil {
			objects = s.objects[db.PackDigest(d)]
		}
		if len(objects) == 0 {
			m.missing = d
		} else if c == s.catalog && !objects[0].counted {
			s.Bytes, objects[0].counted = s.Bytes+objects[0].size, true
		}
	}
	r.manifests = append(r.manifests, m)
	m.content, err = c.spool.append(l.Content())
	return err
}

func (c *catalog) readTag(t tag) (*statefile.Tag, error) {
	encoded, err := c.spool.read(t.line)
	if err != nil {
		return nil, err
	}
	var l layout.Line
	err = json.Unmarshal(encoded, &l)
	return l.Tag, err
}
