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
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// repository holds the metadata of one repository in Distribution's layout.
type repository struct {
	name      string
	layers    []link
	manifests []link
	tags      []tag
	uploads   []*format.Record

	mu   sync.Mutex // guards the fields during concurrent reading and conversion
	sum  uint64     // a hash of all records that were read, to detect changes
	done Counts     // the numbers of blobs, manifests, tags, and uploads converted so far
}

// link describes a file that points to a blob or a manifest. The field "digest" is the digest in
// the file's path, and "target" is the digest that the file contains. They can differ, because
// Distribution stores blobs and manifests under their SHA-256, whichever digest algorithm the
// client used.
type link struct {
	digest, target digest.Digest
	set            format.Timestamp
}

type tag struct {
	name   string
	states []images.TagChange // the tag's current and earlier values, newest first
}

// repositories lists the names of all repositories.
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

// isPart reports whether a subdirectory holds a repository's own data, as opposed to a nested
// repository.
func isPart(dir string) bool { return strings.HasPrefix(dir, "_") }

// read reads the links, tags, and uploads of a repository, but no blob content.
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
		if err != nil {
			return err
		}
		if rec == nil {
			return nil
		}
		r.found(rec, func() { r.uploads = append(r.uploads, rec) })
		return nil
	})
}

// found notes that rec was read from the repository. It adds rec to r.sum, the hash that detects
// changes of the repository. It also calls register with r.mu held, so that register can safely
// modify r.
func (r *repository) found(rec *format.Record, register func()) {
	var h maphash.Hash
	h.SetSeed(seed)
	_, _ = h.WriteString(rec.Name + "\x00" + strconv.FormatUint(uint64(driverfs.Modified(rec)), 10) + "\x00" + strconv.FormatInt(rec.Size(), 10) + "\x00")
	_, _ = h.Write(rec.Inline)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sum += h.Sum64()
	register()
}

var seed = maphash.MakeSeed()

// links reads all link files whose paths have the form <dir>/<algorithm>/<hex>/link.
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
			if err != nil {
				return err
			}
			if rec == nil {
				return nil
			}
			l := link{digest.Digest(algorithm + ":" + hex), digestIn(rec), driverfs.Modified(rec)}
			if l.target == "" {
				// The link file is corrupted, so use the digest in the file's path. An intact link
				// nearly always contains that same digest.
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

// tag reads the current target of a tag and its history.
func (t *tree) tag(ctx context.Context, r *repository, name string) error {
	rec, err := t.file(ctx, distpath.TagLink(r.name, name))
	if err != nil {
		return err
	}
	if rec == nil {
		return nil
	}
	now := images.TagChange{Digest: digestIn(rec), Set: rec.Mtime.Time()}
	of := repository{name: r.name}
	var earlier []link
	if err := t.links(ctx, &of, distpath.TagIndex(r.name, name), func(l link) { earlier = append(earlier, l) }); err != nil {
		return err
	}
	slices.SortFunc(earlier, func(a, b link) int { return cmp.Compare(b.set, a.set) })
	if now.Digest == "" && len(earlier) > 0 { // the tag's link file is corrupted, so use the newest entry of the tag's history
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

// digestIn returns the digest in a link file, or "" if the file is corrupted.
func digestIn(link *format.Record) digest.Digest {
	d := digest.Digest(strings.TrimSpace(string(link.Inline)))
	if d.Validate() != nil {
		return ""
	}
	return d
}

// blob reads the record of a blob's data file. It returns nil if there is none.
func (t *tree) blob(ctx context.Context, d digest.Digest) (*format.Record, error) {
	if d.Validate() != nil {
		return nil, nil
	}
	return t.file(ctx, distpath.BlobData(distpath.Digest{Algorithm: d.Algorithm().String(), Hex: d.Encoded()}))
}

// startOf returns the start time of an upload, or its modification time if the start time is
// unknown.
func startOf(upload *format.Record) time.Time {
	if started, err := time.Parse(time.RFC3339, string(upload.Attrs[distpath.StartedAt])); err == nil {
		return started
	}
	return upload.Mtime.Time()
}
