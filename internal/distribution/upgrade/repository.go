package upgrade

import (
	"cmp"
	"context"
	"hash/maphash"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// repository is what Distribution keeps of one.
type repository struct {
	name      string
	layers    []link
	manifests []link
	tags      []tag
	uploads   []*format.Record

	mu   sync.Mutex // guards all of it while it is read or converted
	sum  uint64     // of all that was read: another one means that something has changed
	done Counts     // that were converted
}

// link is a file that says where a blob or a manifest is. Distribution stores both
// by their SHA-256, whatever digest the client has used.
type link struct {
	digest, target digest.Digest
	set            format.Timestamp
}

type tag struct {
	name   string
	states []images.TagChange // the newest first
}

// repositories lists all of them.
func (t *tree) repositories(ctx context.Context) (names []string, err error) {
	var mu sync.Mutex
	var descend func(ctx context.Context, dir string) error
	descend = func(ctx context.Context, dir string) error {
		inside, err := t.list(ctx, dir)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(inside, isPart) {
			mu.Lock()
			names = append(names, strings.TrimPrefix(dir, distpath.Repositories+"/"))
			mu.Unlock()
		}
		return each(ctx, inside, func(ctx context.Context, name string) error {
			if isPart(name) {
				return nil
			}
			return descend(ctx, path.Join(dir, name))
		})
	}
	err = descend(ctx, distpath.Repositories)
	return names, err
}

// isPart reports whether a directory in a repository is a part of it, and not of
// the name of another one.
func isPart(dir string) bool { return strings.HasPrefix(dir, "_") }

// read reads everything that a repository has, but for contents.
func (t *tree) read(ctx context.Context, name string) (*repository, error) {
	r := &repository{name: name}
	top := path.Join(distpath.Repositories, name)
	for _, part := range []struct {
		dir  string
		list *[]link
	}{
		{path.Join(top, distpath.Layers), &r.layers},
		{distpath.Revisions(name), &r.manifests},
	} {
		if err := t.links(ctx, r, part.dir, func(l link) { *part.list = append(*part.list, l) }); err != nil {
			return nil, err
		}
	}
	tags, err := t.list(ctx, distpath.Tags(name))
	if err != nil {
		return nil, err
	}
	err = each(ctx, tags, func(ctx context.Context, name string) error { return t.tag(ctx, r, name) })
	if err != nil {
		return nil, err
	}
	uploads, err := t.list(ctx, path.Join(top, distpath.Uploads))
	if err != nil {
		return nil, err
	}
	return r, each(ctx, uploads, func(ctx context.Context, id string) error {
		rec, err := t.file(ctx, path.Join(top, distpath.Uploads, id))
		if err != nil || rec == nil {
			return err
		}
		r.found(rec, func() { r.uploads = append(r.uploads, rec) })
		return nil
	})
}

// found enters something into the repository.
func (r *repository) found(rec *format.Record, enter func()) {
	var h maphash.Hash
	h.SetSeed(seed)
	_, _ = h.WriteString(rec.Name + "\x00" + strconv.FormatUint(uint64(rec.Mtime), 10) + "\x00" + strconv.FormatInt(rec.Size(), 10) + "\x00")
	_, _ = h.Write(rec.Inline)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sum += h.Sum64()
	enter()
}

var seed = maphash.MakeSeed()

// links reads <dir>/<algorithm>/<hex>/link.
func (t *tree) links(ctx context.Context, r *repository, dir string, found func(link)) error {
	algorithms, err := t.list(ctx, dir)
	if err != nil {
		return err
	}
	for _, algorithm := range algorithms {
		hashes, err := t.list(ctx, path.Join(dir, algorithm))
		if err != nil {
			return err
		}
		err = each(ctx, hashes, func(ctx context.Context, hex string) error {
			rec, err := t.file(ctx, path.Join(dir, algorithm, hex, distpath.Link))
			if err != nil || rec == nil {
				return err
			}
			l := link{digest.Digest(algorithm + ":" + hex), digestIn(rec), rec.Mtime}
			if l.target == "" { // it is damaged, and says the same in nearly all cases
				l.target = l.digest
			}
			r.found(rec, func() { found(l) })
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// tag reads what a tag points to, and what it has pointed to before.
func (t *tree) tag(ctx context.Context, r *repository, name string) error {
	rec, err := t.file(ctx, distpath.TagLink(r.name, name))
	if err != nil || rec == nil {
		return err
	}
	now := images.TagChange{Digest: digestIn(rec), Set: rec.Mtime.Time()}
	of := repository{name: r.name}
	var earlier []link
	if err := t.links(ctx, &of, distpath.TagIndex(r.name, name), func(l link) { earlier = append(earlier, l) }); err != nil {
		return err
	}
	slices.SortFunc(earlier, func(a, b link) int { return cmp.Compare(b.set, a.set) })
	if now.Digest == "" && len(earlier) > 0 { // damaged: the newest link has the same
		now = images.TagChange{Digest: earlier[0].digest, Set: earlier[0].set.Time()}
	}
	states := []images.TagChange{now}
	for _, l := range earlier {
		if l.digest != now.Digest && l.set.Time().Before(now.Set) {
			states = append(states, images.TagChange{Digest: l.digest, Set: l.set.Time()})
		}
	}
	r.found(rec, func() { r.tags = append(r.tags, tag{name, states}) })
	return nil
}

// digestIn returns what a link holds; "" if it is damaged.
func digestIn(link *format.Record) digest.Digest {
	d := digest.Digest(strings.TrimSpace(string(link.Inline)))
	if d.Validate() != nil {
		return ""
	}
	return d
}

// blob reads the record of a content.
func (t *tree) blob(ctx context.Context, d digest.Digest) (*format.Record, error) {
	if d.Validate() != nil {
		return nil, nil
	}
	return t.file(ctx, distpath.BlobData(distpath.Digest{Algorithm: d.Algorithm().String(), Hex: d.Encoded()}))
}

// startOf is when an upload began, or at least when it was there.
func startOf(upload *format.Record) time.Time {
	if started, err := time.Parse(time.RFC3339, string(upload.Attrs[distpath.StartedAt])); err == nil {
		return started
	}
	return upload.Mtime.Time()
}
