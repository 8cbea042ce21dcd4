package upgrade_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/distribution/distpath"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/driverfs"
	"github.com/elliptics-registry/elliptics-registry/internal/distribution/upgrade"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/racetest"
)

// former is a store in Distribution's layout, together with a list of the contents that the test
// has pushed to it.
type former struct {
	*kvtest.Mem
	t       *testing.T
	uploads int
	pushed  []pushed
	tags    map[string]digest.Digest // by repository:tag
}

type pushed struct {
	repository string
	digest     digest.Digest
	content    string
	manifest   bool
}

func newFormer(t *testing.T, groups ...uint32) *former {
	return &former{Mem: kvtest.NewMem(groups...), t: t, tags: make(map[string]digest.Digest)}
}

// clone returns a copy of a store that is not in use.
func (f *former) clone() *former {
	c := *f
	c.Mem = kvtest.NewMem(f.Groups()...)
	for group, values := range f.Values {
		maps.Copy(c.Values[group], values)
	}
	return &c
}

// open returns a new Store, as a restarted process would have.
func (f *former) open() *store.Records {
	s, err := store.New(f, store.Options{ChunkSize: 64 << 10})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, s.Close()) })
	return s
}

func pathOf(d digest.Digest) distpath.Digest {
	return distpath.Digest{Algorithm: d.Algorithm().String(), Hex: d.Encoded()}
}

// blob pushes a blob as Distribution does, by writing an upload and moving it to the blob's path.
func (f *former) blob(fs *driverfs.FS, repository, content string) digest.Digest {
	ctx, d := f.t.Context(), digest.FromString(content)
	f.uploads++
	upload := path.Join(distpath.Repositories, repository, distpath.Uploads, fmt.Sprint(f.uploads))
	require.NoError(f.t, fs.SetAttrs(ctx, upload, map[string][]byte{distpath.StartedAt: []byte(time.Now().Format(time.RFC3339))}, true))
	w, err := fs.Create(ctx, upload)
	require.NoError(f.t, err)
	_, err = w.Write([]byte(content))
	require.NoError(f.t, errors.Join(err, w.Commit(ctx), w.Close()))
	require.NoError(f.t, fs.Move(ctx, upload, distpath.BlobData(pathOf(d))))
	require.NoError(f.t, fs.Put(ctx, distpath.LayerLink(repository, pathOf(d)), []byte(d)))
	f.pushed = append(f.pushed, pushed{repository, d, content, false})
	return d
}

func (f *former) manifest(fs *driverfs.FS, repository, tag, content string) digest.Digest {
	ctx, d := f.t.Context(), digest.FromString(content)
	if _, err := fs.Stat(ctx, distpath.BlobData(pathOf(d))); err != nil {
		require.NoError(f.t, fs.Put(ctx, distpath.BlobData(pathOf(d)), []byte(content)))
	}
	require.NoError(f.t, fs.Put(ctx, distpath.ManifestLink(repository, pathOf(d)), []byte(d)))
	f.pushed = append(f.pushed, pushed{repository, d, content, true})
	if tag != "" {
		require.NoError(f.t, fs.Put(ctx, path.Join(distpath.TagIndex(repository, tag), d.Algorithm().String(), d.Encoded(), distpath.Link), []byte(d)))
		require.NoError(f.t, fs.Put(ctx, distpath.TagLink(repository, tag), []byte(d)))
		f.tags[repository+":"+tag] = d
	}
	return d
}

const (
	typeImage = "application/vnd.oci.image.manifest.v1+json"
	typeIndex = "application/vnd.oci.image.index.v1+json"
)

// image pushes an image with a layer of the given size, and returns its descriptor.
func (f *former) image(fs *driverfs.FS, repository, tag string, size int, more string) string {
	layer := f.blob(fs, repository, strings.Repeat(repository+tag, size/len(repository+tag)+1)[:size])
	config := f.blob(fs, repository, "{}")
	content := fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":"application/vnd.oci.image.config.v1+json","digest":%q,"size":2},`+
		`"layers":[{"mediaType":"application/vnd.oci.image.layer.v1.tar","digest":%q,"size":%d}]%s}`, typeImage, config, layer, size, more)
	return fmt.Sprintf(`{"mediaType":%q,"digest":%q,"size":%d}`, typeImage, f.manifest(fs, repository, tag, content), len(content))
}

// fill pushes images of several kinds.
func (f *former) fill(fs *driverfs.FS) {
	f.image(fs, "app", "1", 140_000, "")
	f.image(fs, "app", "latest", 100, "")
	f.image(fs, "app", "latest", 200, "")
	f.image(fs, "app/below", "1", 140_000, "")
	f.blob(fs, "other", f.pushed[0].content) // a blob shared by two repositories
	one, two := f.image(fs, "team/multi", "", 70_000, ""), f.image(fs, "team/multi", "", 10, "")
	index := f.manifest(fs, "team/multi", "v1", fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"manifests":[%s,%s]}`, typeIndex, one, two))
	f.image(fs, "team/multi", "", 20, fmt.Sprintf(`,"subject":{"mediaType":%q,"digest":%q,"size":1}`, typeIndex, index))
	// This manifest is large enough to be stored in chunks. A push would now reject it, because it
	// has a duplicate key.
	f.image(fs, "large", "1", 30, `,"annotations":{"a":"`+strings.Repeat("x", 70_000)+`"},"annotations":{}`)
	// Two repositories share that manifest, and two digests share a layer.
	f.manifest(fs, "large/again", "1", f.pushed[len(f.pushed)-1].content)
	shared := f.pushed[0]
	other := digest.SHA512.FromString(shared.content)
	require.NoError(f.t, fs.Put(f.t.Context(), distpath.LayerLink("app", pathOf(other)), []byte(shared.digest)))
	f.pushed = append(f.pushed, pushed{"app", other, shared.content, false})
}

// requireConverted fails unless everything can be pulled from the converted store.
func (f *former) requireConverted(s *images.Store) {
	f.t.Helper()
	ctx := f.t.Context()
	for _, p := range f.pushed {
		require.Equal(f.t, p.content, pull(f.t, s, p), "%s@%s", p.repository, p.digest)
	}
	for name, d := range f.tags {
		repository, tag, _ := strings.Cut(name, ":")
		now, err := s.Tag(ctx, repository, tag)
		require.NoError(f.t, err, name)
		require.Equal(f.t, d, now.Digest, name)
	}
}

// pull returns the content of a blob or manifest, or the error text.
func pull(t *testing.T, s *images.Store, p pushed) string {
	if p.manifest {
		m, err := s.Manifest(t.Context(), p.repository, p.digest)
		if err != nil {
			return err.Error()
		}
		return string(m.Content)
	}
	b, err := s.Blob(t.Context(), p.repository, p.digest)
	if err != nil {
		return err.Error()
	}
	r := b.Reader(t.Context(), 0, -1)
	content, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		return err.Error()
	}
	return string(content)
}

func newImages(t *testing.T, s *store.Records) *images.Store {
	i, err := images.New(s, images.Options{})
	require.NoError(t, err)
	return i
}

func run(t *testing.T, s *store.Records) (*upgrade.Report, error) {
	c, err := upgrade.New(s, upgrade.Options{})
	require.NoError(t, err)
	return c.Run(t.Context())
}

func TestConversion(t *testing.T) {
	for _, groups := range [][]uint32{{1}, {1, 2, 3}} {
		f := newFormer(t, groups...)
		old := f.open()
		fs := driverfs.New(old)
		f.fill(fs)
		w, err := fs.Create(t.Context(), path.Join(distpath.Repositories, "app", distpath.Uploads, "begun"))
		require.NoError(t, err)
		_, err = w.Write(bytes.Repeat([]byte("x"), 200_000))
		require.NoError(t, errors.Join(err, w.Close()))
		require.NoError(t, old.Close(), "the last group may still be receiving acknowledged writes")
		chunks := f.Snapshot(1, "chunk:")

		s := f.open()
		require.ErrorIs(t, upgrade.Check(t.Context(), s), upgrade.ErrNeeded)
		c, err := upgrade.New(s, upgrade.Options{DryRun: true})
		require.NoError(t, err)
		before := f.Snapshot(1, "")
		plan, err := c.Run(t.Context())
		require.NoError(t, err)
		require.Equal(t, before, f.Snapshot(1, ""), "a dry run writes nothing")

		r, err := run(t, s)
		require.NoError(t, err)
		require.Empty(t, r.Problems)
		require.Equal(t, upgrade.Counts{Repositories: 6, Manifests: 10, Tags: 6, Blobs: 14, Uploads: 1}, r.Counts)
		require.Equal(t, r.Counts, plan.Counts)
		require.NoError(t, upgrade.Check(t.Context(), s))
		require.Equal(t, chunks, f.Snapshot(1, "chunk:"), "chunks stay as they are")
		require.Empty(t, f.Keys(1, "file:"))
		require.Equal(t, []string{"dir:/"}, f.Keys(1, "dir:"))

		i := newImages(t, s)
		f.requireConverted(i)
		latest, err := i.History(t.Context(), "app", "latest")
		require.NoError(t, err)
		require.Len(t, latest, 2)
		require.True(t, latest[1].There)
		attached, _, err := i.Referrers(t.Context(), "team/multi", f.tags["team/multi:v1"], "", "", 10)
		require.NoError(t, err)
		require.Len(t, attached, 1)
		u, err := i.Upload(t.Context(), "app", "begun")
		require.NoError(t, err)
		require.EqualValues(t, 200_000, u.Size)
		b, err := i.Finish(t.Context(), "app", "begun", -1, strings.NewReader("y"), digest.FromString(strings.Repeat("x", 200_000)+"y"), "")
		require.NoError(t, err)
		require.EqualValues(t, 200_001, b.Size)
	}
}

// A corrupted link file loses no data, because the link's path or another link contains the same
// digest.
func TestDamagedLinks(t *testing.T) {
	f := newFormer(t, 1)
	f.fill(driverfs.New(f.open()))
	for _, p := range f.pushed {
		f.Damage(1, "file:"+distpath.LayerLink(p.repository, pathOf(digest.FromString(p.content))))
	}
	f.Damage(1, "file:"+distpath.TagLink("app", "latest"))
	s := f.open()
	r, err := run(t, s)
	require.NoError(t, err)
	require.Empty(t, r.Problems)
	f.requireConverted(newImages(t, s))
}

// An empty tag is reported, and does not stop the conversion.
func TestEmptyTag(t *testing.T) {
	f := newFormer(t, 1)
	fs := driverfs.New(f.open())
	f.fill(fs)
	require.NoError(t, fs.Put(t.Context(), distpath.TagLink("app", "empty"), nil))
	s := f.open()
	r, err := run(t, s)
	require.NoError(t, err)
	require.Len(t, r.Problems, 1)
	require.Equal(t, "empty", r.Problems[0].Tag)
	f.requireConverted(newImages(t, s))
}

// A pull-through cache is still a cache after the conversion. Pushed images are never converted to
// cached images, because a cache evicts unused images.
func TestPullThroughCache(t *testing.T) {
	f := newFormer(t, 1)
	fs := driverfs.New(f.open())
	f.fill(fs)
	s := f.open()
	c, err := upgrade.New(s, upgrade.Options{Origin: "registry.example"})
	require.NoError(t, err)
	_, err = c.Run(t.Context())
	require.ErrorIs(t, err, images.ErrOrigin)

	require.NoError(t, fs.Put(t.Context(), "/scheduler-state.json", []byte("{}"))) // Distribution's cache writes this file
	_, err = c.Run(t.Context())
	require.NoError(t, err)
	require.NoError(t, upgrade.Check(t.Context(), s))
	require.Empty(t, f.Keys(1, "file:"))
	for origin, want := range map[string]error{"registry.example": nil, "other.example": images.ErrOrigin} {
		i, err := images.New(s, images.Options{Origin: origin})
		require.NoError(t, err)
		require.ErrorIs(t, i.CheckOrigin(t.Context()), want)
	}
}

// Converted images may share content. fsck accepts that, and deleting one image does not affect the
// others.
func TestSharedContent(t *testing.T) {
	now := time.Now()
	f := newFormer(t, 1)
	f.fill(driverfs.New(f.open()))
	_, err := run(t, f.open())
	require.NoError(t, err)
	s, err := store.New(f, store.Options{Now: func() time.Time { return now }})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	now = now.Add(30 * time.Hour)
	c := check.NewChecker(s, check.Options{Repair: true, Grace: store.MinContentGrace})
	require.NoError(t, c.LoadTrash(t.Context()))
	records, err := c.Slice(t.Context(), 0, 1)
	require.NoError(t, err)
	require.NotEmpty(t, records)
	for _, look := range []func(*check.Copies) error{
		func(r *check.Copies) error {
			found, err := c.CheckRecord(t.Context(), r)
			require.Empty(t, found)
			return err
		},
		func(r *check.Copies) error {
			found, err := c.CheckChunk(t.Context(), r)
			require.Nil(t, found)
			return err
		},
	} {
		for _, r := range records {
			require.NoError(t, look(r))
		}
	}
	i, err := images.New(s, images.Options{Now: func() time.Time { return now }})
	require.NoError(t, err)
	f.requireConverted(i)

	large := f.tags["large:1"]
	require.NoError(t, imagestest.DeleteManifest(t.Context(), i, "large", large, ""))
	collector := gc.New(i, gc.Options{})
	for range 8 {
		now = now.Add(26 * time.Hour)
		_, err = collector.Run(t.Context(), gc.RunOptions{})
		require.NoError(t, err)
		_, err = s.EmptyTrash(t.Context())
		require.NoError(t, err)
	}
	f.pushed = slices.DeleteFunc(f.pushed, func(p pushed) bool {
		return p.repository == "large" || p.repository == "other" || p.digest.Algorithm() == digest.SHA512
	})
	delete(f.tags, "large:1")
	f.requireConverted(i)
}

// A later conversion picks up images that were pushed to an old registry in the meantime, and keeps
// the changes that were made through the new registry.
func TestConversionAgain(t *testing.T) {
	f := newFormer(t, 1)
	old := driverfs.New(f.open())
	f.fill(old)
	s := f.open()
	_, err := run(t, s)
	require.NoError(t, err)
	i := newImages(t, s)

	f.image(old, "app", "2", 100_000, "")
	f.image(old, "app", "latest", 300, "")
	f.image(old, "app", "1", 400, "")
	require.NoError(t, imagestest.DeleteTag(t.Context(), i, "app", "1", ""))
	delete(f.tags, "app:1")
	require.ErrorIs(t, upgrade.Check(t.Context(), s), upgrade.ErrNeeded)
	_, err = run(t, s)
	require.NoError(t, err)
	f.requireConverted(i)
	_, err = i.Tag(t.Context(), "app", "1")
	require.ErrorIs(t, err, images.ErrTagUnknown, "it was deleted after the push")
	latest, err := i.History(t.Context(), "app", "latest")
	require.NoError(t, err)
	require.Len(t, latest, 3)
}

// Images that no client could pull are reported, and do not stop the conversion.
func TestProblems(t *testing.T) {
	f := newFormer(t, 1)
	fs := driverfs.New(f.open())
	f.fill(fs)
	good := slices.Clone(f.pushed)
	unreadable := f.manifest(fs, "bad", "unreadable", "no manifest")
	lost := f.manifest(fs, "bad", "lost", "lost")
	require.NoError(t, fs.Delete(t.Context(), distpath.BlobData(pathOf(lost))))
	f.pushed = good
	delete(f.tags, "bad:unreadable")
	delete(f.tags, "bad:lost")
	s := f.open()
	r, err := run(t, s)
	require.NoError(t, err)
	require.Len(t, r.Problems, 4)
	text, err := json.Marshal(r.Problems)
	require.NoError(t, err)
	for _, d := range []digest.Digest{unreadable, lost} {
		require.Contains(t, string(text), d)
	}
	f.requireConverted(newImages(t, s))
	require.Equal(t, "no manifest", pull(t, newImages(t, s), pushed{repository: "bad", digest: unreadable}), "its bytes are there for a while")
}

var errKilled = errors.New("the process was killed")

// kill simulates a crash: it lets n more writes reach the groups, and fails all later writes.
func (f *former) kill(n int) {
	f.SetFaults(func(_ uint32, op, _ string) (before, after error) {
		if n < 0 || op == "write" || op == "remove" {
			n--
		}
		if n < 0 {
			return errKilled, nil
		}
		return nil, nil
	}, nil)
}

// missing returns the objects that cannot be read in either the old or the new layout.
func (f *former) missing() (missing []string) {
	s := f.open()
	old, today := driverfs.New(s), newImages(f.t, s)
	ctx := f.t.Context()
	holds := func(p, want string) bool {
		content, err := old.Get(ctx, p)
		return err == nil && string(content) == want
	}
	for _, p := range f.pushed {
		link := distpath.LayerLink(p.repository, pathOf(p.digest))
		if p.manifest {
			link = distpath.ManifestLink(p.repository, pathOf(p.digest))
		}
		stored := p.digest
		if stored.Algorithm() != digest.SHA256 {
			stored = digest.FromString(p.content)
		}
		if holds(link, string(stored)) && holds(distpath.BlobData(pathOf(stored)), p.content) {
			continue
		}
		if got := pull(f.t, today, p); got != p.content {
			missing = append(missing, p.repository+"@"+string(p.digest)+": "+got[:min(len(got), 100)])
		}
	}
	for name, d := range f.tags {
		repository, tag, _ := strings.Cut(name, ":")
		now, err := today.Tag(ctx, repository, tag)
		if now.Digest != d && !holds(distpath.TagLink(repository, tag), string(d)) {
			missing = append(missing, fmt.Sprint(name, now.Digest, err))
		}
	}
	return missing
}

// At whatever point a conversion is killed, every image is readable in the old or the new layout,
// and the next run resumes the conversion.
func TestKilledConversion(t *testing.T) {
	longtest.Skip(t)
	racetest.SkipSequential(t)
	const kills = 100
	r := rand.New(rand.NewPCG(1, 2))
	filled := []*former{newFormer(t, 1), newFormer(t, 1, 2, 3)}
	for _, f := range filled {
		s := f.open()
		f.fill(driverfs.New(s))
		require.NoError(t, s.Close(), "the last group may still be receiving acknowledged writes")
	}
	for killed := 0; killed < kills; {
		f := filled[killed%2].clone()
		for {
			f.kill(r.IntN(150 * len(f.Groups())))
			s := f.open()
			_, err := run(t, s)
			require.NoError(t, s.Close()) // requests of the killed process must not arrive during the next run
			f.SetFaults(nil, nil)
			if err == nil {
				break
			}
			killed++
			require.Empty(t, f.missing(), "after %d kills: %v", killed, err)
		}
		s := f.open()
		require.NoError(t, upgrade.Check(t.Context(), s))
		f.requireConverted(newImages(t, s))
		require.Empty(t, f.Keys(1, "file:"))
	}
}

// collectAsFormerly empties the trash in the same way as the first versions of this program, which
// checked only file records for references. It ignores the grace period.
func (f *former) collectAsFormerly() (removed int) {
	const known = "ERo" // the only magic of an owner log entry that those versions knew
	alive := func(name string) *format.Record {
		rec, err := format.DecodeRecord(name, []byte(f.Snapshot(1, "file:"+name)["file:"+name]))
		if err != nil || rec.State == format.StateTombstone {
			return nil
		}
		return rec
	}
	for _, trash := range f.Snapshot(1, "trash:") {
		format.EachTrash([]byte(trash), func(e format.TrashEntry) {
			names := e.Paths
			key := format.OwnerKey(e.Content.ID)
			for log := []byte(f.Snapshot(1, key)[key]); len(log) > 0; {
				n := 4 + int(binary.LittleEndian.Uint32(log))
				if string(log[4:7]) != known {
					return // damaged, so that the content is kept
				}
				o, err := format.DecodeOwners(log[:n])
				require.NoError(f.t, err)
				names, log = append(names, o.Paths...), log[n:]
			}
			needed := make(map[format.ContentID]bool)
			for _, name := range names {
				if rec := alive(name); rec != nil {
					for _, x := range rec.Content.Extents {
						needed[x.ID] = true
					}
				}
			}
			for _, x := range e.Content.Extents {
				for n := range x.Chunks() {
					if key := format.ChunkKey(x.ID, n); !needed[x.ID] && len(f.Keys(1, key)) > 0 {
						f.RemovePrefix(1, key)
						removed++
					}
				}
			}
		})
	}
	return removed
}

// An old program deletes all its images and collects garbage during and after the conversion. The
// converted images keep their content.
func TestCollectionByOldVersion(t *testing.T) {
	f := newFormer(t, 1)
	old := driverfs.New(f.open())
	f.fill(old)
	garbage := strings.Repeat("garbage", 20_000)
	f.blob(old, "app", garbage)
	f.pushed = f.pushed[:len(f.pushed)-1]
	require.NoError(t, old.Delete(t.Context(), path.Dir(distpath.LayerLink("app", pathOf(digest.FromString(garbage))))))

	f.SetFaults(func(_ uint32, op, _ string) (before, after error) {
		if op == "remove" { // removals start only after everything is converted
			return errKilled, nil
		}
		return nil, nil
	}, nil)
	_, err := run(t, f.open())
	require.ErrorIs(t, err, errKilled)
	f.SetFaults(nil, nil)
	require.NoError(t, old.Delete(t.Context(), distpath.Blobs))
	require.Equal(t, 4, f.collectAsFormerly(), "chunks of garbage, and of the first copy of the content that was pushed twice")
	f.requireConverted(newImages(t, f.open()))

	_, err = run(t, f.open())
	require.NoError(t, err)
	f.requireConverted(newImages(t, f.open()))
	f.image(old, "app", "late", 100_000, "")
	_, err = run(t, f.open())
	require.NoError(t, err)
	require.Error(t, old.Delete(t.Context(), "/docker"), "nothing is there")
	require.Zero(t, f.collectAsFormerly())
	f.requireConverted(newImages(t, f.open()))
}
