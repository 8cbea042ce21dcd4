package bucket_test

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/gc"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

var (
	simRepositories = []string{"app", "team/web"}
	simTags         = []string{"latest", "stable"}
)

// simImage is one of a few images, so that clients often push content that was deleted earlier.
type simImage struct {
	v1.Descriptor
	content  []byte
	blobs    [][]byte
	children []*simImage
	needs    []digest.Digest // the blobs of the image and of its children
}

func (s *sim) makeImages() {
	describe := func(mediaType string, content []byte) v1.Descriptor {
		return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	}
	for i := range uint64(6) {
		config, layer := imagestest.Random(20, i), imagestest.Random(simUploadPart*5/2, 100+i/2)
		content := imagestest.Image(s.t, describe(v1.MediaTypeImageConfig, config), nil, describe(v1.MediaTypeImageLayer, layer))
		s.images = append(s.images, &simImage{
			Descriptor: describe(v1.MediaTypeImageManifest, content), content: content,
			blobs: [][]byte{config, layer}, needs: []digest.Digest{digest.FromBytes(config), digest.FromBytes(layer)},
		})
	}
	a, b := s.images[0], s.images[2]
	index := imagestest.Index(s.t, a.Descriptor, b.Descriptor)
	s.images = append(s.images, &simImage{
		Descriptor: describe(v1.MediaTypeImageIndex, index), content: index, children: []*simImage{a, b}, needs: slices.Concat(a.needs, b.needs),
	})
}

func (s *sim) image(d digest.Digest) *simImage {
	return s.images[slices.IndexFunc(s.images, func(im *simImage) bool { return im.Digest == d })]
}

// contents maps REPOSITORY:TAG and REPOSITORY@DIGEST to the digest that a client can pull.
type contents map[string]digest.Digest

// simDisk is a data directory, together with the model of its past.
type simDisk struct {
	*imagestest.MemStore
	log  []contents             // the contents after each acknowledged change
	lost map[digest.Digest]bool // the blobs that the disk has ever lost
	// mayWrite is false for a drill, and for a stranger, until the operator claims the bucket.
	mayWrite bool

	// groups replaces MemStore as the storage of a registry on Elliptics groups.
	groups kv.Store
	// doubtUntil holds, for each name that a refused request may have changed, the index in log
	// from which its value is certain again.
	doubtUntil map[string]int
}

// storage returns the disk with hooks, which cannot work for the concurrent requests to groups.
func (d simDisk) storage(hooks hookedStore) kv.Store {
	if d.groups != nil {
		return d.groups
	}
	hooks.Store = d.MemStore
	return hooks
}

func (d simDisk) clone() simDisk {
	disk := imagestest.NewMemStore(1)
	d.Mu.Lock()
	defer d.Mu.Unlock()
	disk.Records[1] = maps.Clone(d.Records[1])
	return simDisk{MemStore: disk, log: slices.Clone(d.log), lost: maps.Clone(d.lost), mayWrite: d.mayWrite}
}

// simRegistry is a registry with two backup processes, as if both believed that they held the
// lease.
type simRegistry struct {
	simDisk
	name      string
	clients   *images.Store
	processes [2]*simProcess
	skew      time.Duration // of the clock of the backup processes
	changing  bool          // a client's request is running
	readOnly  bool
	claimed   bool  // a claim may have taken effect
	local     int64 // see bucket.Options.Local
	// overtaken holds the evicted blobs that another registry has deleted while this one was
	// running.
	overtaken map[digest.Digest]bool
	proved    simClaim // the last claim that was proved
	provedFor contents // the contents at that time
}

func (r *simRegistry) String() string { return r.name }

type simProcess struct {
	*bucket.Process
	registry          *simRegistry
	backup            *bucket.Backup
	ctx               context.Context
	kill              context.CancelFunc
	swept             int  // counts the sweeps
	evicts            bool // a pass of the evictor is running
	publishes, sweeps bool // a round or a sweep is running
}

// hookedStore calls a function after each read of a tag or a manifest, and before each write of a
// tag.
type hookedStore struct {
	kv.Store
	read  func(name string)
	write func()
}

func (h hookedStore) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	name := strings.TrimPrefix(key, format.RecordKey(""))
	if h.read != nil && (strings.HasPrefix(name, "tag:") || strings.HasPrefix(name, "manifest:")) {
		defer h.read(name)
	}
	return h.Store.Read(ctx, group, key, offset, size)
}

func (h hookedStore) Write(ctx context.Context, group uint32, key string, w kv.Write) error {
	if h.write != nil && strings.HasPrefix(key, format.RecordKey("tag:")) {
		h.write()
	}
	return h.Store.Write(ctx, group, key, w)
}

func (s *sim) openStore(groups kv.Store) *images.Store {
	return imagestest.Open(s.t, groups, store.Options{ChunkSize: 128 << 10, Now: s.clock}, db.Options{Grace: 3 * time.Hour, Now: s.clock})
}

func (s *sim) newDisk() simDisk {
	d := simDisk{MemStore: imagestest.NewMemStore(1), log: []contents{{}}, lost: make(map[digest.Digest]bool)}
	imagestest.CollectedUntil(s.t, s.openStore(d.MemStore).DB().Records(), s.now)
	return d
}

// start starts a registry on a disk.
func (s *sim) start(disk simDisk) *simRegistry {
	s.started++
	r := &simRegistry{simDisk: disk, name: fmt.Sprint("reg", s.started), overtaken: make(map[digest.Digest]bool)}
	if s.evicts {
		r.local = simLocal
	}
	r.clients = s.openStore(disk.storage(hookedStore{write: func() {
		// A push has written the tag's list entry, but not yet the tag.
		if s.interleave && s.hook.TryLock() {
			defer s.hook.Unlock()
			if s.chance(15) {
				s.round(r, r.processes[0], true)
			}
		}
	}}))
	s.attach(r.clients, s.layout(r))
	s.noteMissingObjects(r)
	for i := range r.processes {
		s.restart(r, i)
	}
	s.registries = append(s.registries, r)
	return r
}

// restart kills a backup process, and starts a new one.
func (s *sim) restart(r *simRegistry, i int) {
	if r.processes[i] != nil {
		r.processes[i].kill()
	}
	opened := s.openStore(r.storage(hookedStore{read: func(name string) {
		// A client changes the registry in the middle of a scan.
		if s.interleave && s.hook.TryLock() {
			defer s.hook.Unlock()
			if parts := strings.Split(name, ":"); parts[0] == "tag" && s.chance(8) {
				s.replace(r, parts[1], parts[2])
			} else if s.chance(3) {
				s.change(r)
			}
		}
	}}))
	s.attach(opened, s.layout(r))
	p := &simProcess{registry: r, backup: bucket.New(opened, s.layout(r), bucket.Options{History: simHistory, Local: r.local, Now: func() time.Time {
		s.advance(time.Microsecond)
		reading := s.now.Add(r.skew)
		s.readings[reading.UnixNano()] = len(r.log) - 1
		return reading
	}})}
	p.backup.SetSizes(simUploadPart, 3)
	p.backup.SetMaxResident(simMaxResident)
	p.Process = bucket.NewProcess(p.backup)
	p.ctx, p.kill = context.WithCancel(s.t.Context())
	r.processes[i] = p
}

func (s *sim) stop(r *simRegistry) {
	s.logf("%s is destroyed", r)
	for _, p := range r.processes {
		p.kill()
	}
	s.registries = slices.DeleteFunc(s.registries, func(other *simRegistry) bool { return other == r })
}

func (s *sim) layout(r *simRegistry) *layout.Bucket {
	b := layout.New(simClient{s, r})
	b.Parallel, b.NewID = 1, s.newID
	return b
}

// request runs a client's request, and adds its result to the model. A request may be refused.
func (s *sim) request(r *simRegistry, description string, run func(ctx context.Context) error) {
	if r.changing || r.readOnly {
		return
	}
	r.changing = true
	err := run(s.clientContext(r))
	r.changing = false
	s.logf("%s: %s: %v", r, description, err)
	r.log = append(r.log, s.read(r.clients))
}

// read returns the contents of a store.
func (s *sim) read(opened *images.Store) contents {
	c := make(contents)
	for _, repository := range simRepositories {
		for _, name := range simTags {
			if tag, err := opened.Tag(s.t.Context(), repository, name); err == nil {
				c[repository+":"+name] = tag.Digest
			}
		}
		for _, im := range s.images {
			if rec, _ := opened.DB().Records().Read(s.t.Context(), db.ManifestKey(repository, im.Digest)); db.Visible(rec) {
				c[repository+"@"+string(im.Digest)] = im.Digest
			}
		}
	}
	return c
}

func (s *sim) push(r *simRegistry, repository string, im *simImage, tags ...string) {
	for _, child := range im.children {
		s.push(r, repository, child)
	}
	s.upload(r, repository, im, s.evicts && s.chance(70), tags...)
}

// upload pushes one manifest. With mount, it sends only the blobs that the registry says it lacks.
func (s *sim) upload(r *simRegistry, repository string, im *simImage, mount bool, tags ...string) {
	s.request(r, fmt.Sprint("push ", repository, tags, im.Digest[:15]), func(ctx context.Context) error {
		for _, blob := range im.blobs {
			if mount {
				if _, err := r.clients.Mount(ctx, repository, "", digest.FromBytes(blob), ""); err == nil {
					continue
				}
			}
			if _, err := r.clients.PutBlob(ctx, repository, bytes.NewReader(blob), digest.FromBytes(blob), ""); err != nil {
				return err
			}
		}
		_, err := r.clients.PutManifest(ctx, repository, images.PutManifest{Content: im.content, Tags: tags})
		if err == nil {
			s.checkAcknowledged(r, im)
		}
		return err
	})
}

func (s *sim) deleteImage(r *simRegistry, repository string, d digest.Digest) {
	s.request(r, fmt.Sprint("delete ", repository, "@", d[:15]), func(ctx context.Context) error { return imagestest.DeleteManifest(ctx, r.clients, repository, d, "") })
}

// deleteAll deletes every image, indexes first.
func (s *sim) deleteAll(r *simRegistry) {
	for _, im := range slices.Backward(s.images) {
		for _, repository := range simRepositories {
			if r.log[len(r.log)-1][repository+"@"+string(im.Digest)] != "" {
				s.deleteImage(r, repository, im.Digest)
			}
		}
	}
}

// replace moves a tag, and deletes the image that it pointed to.
func (s *sim) replace(r *simRegistry, repository, tag string) {
	old := r.log[len(r.log)-1][repository+":"+tag]
	if s.push(r, repository, pick(s, s.images), tag); old != "" {
		s.deleteImage(r, repository, old)
	}
}

// change makes a random change, as a client would.
func (s *sim) change(r *simRegistry) {
	repository, tag := pick(s, simRepositories), pick(s, simTags)
	switch s.rand.IntN(8) {
	case 0:
		s.request(r, "untag "+repository+":"+tag, func(ctx context.Context) error { return imagestest.DeleteTag(ctx, r.clients, repository, tag, "") })
	case 1:
		s.deleteImage(r, repository, pick(s, s.images).Digest)
	case 2:
		s.request(r, "undelete "+repository+":"+tag, func(ctx context.Context) error {
			_, err := r.clients.Undelete(ctx, images.Undelete{Repository: repository, Tag: tag})
			return err
		})
	case 3, 4:
		s.replace(r, repository, tag)
	default:
		s.push(r, repository, pick(s, s.images), tag)
	}
}

func (s *sim) collect(r *simRegistry) {
	s.request(r, "collect garbage", func(ctx context.Context) error {
		_, err := gc.New(r.clients, gc.Options{}).Run(ctx, gc.RunOptions{Now: true})
		return err
	})
}

// damage loses or corrupts a blob on a disk.
func (s *sim) damage(r *simRegistry, d digest.Digest) {
	records := r.clients.DB().Records()
	rec, err := records.Read(s.t.Context(), db.BlobKey(d))
	if require.NoError(s.t, err); !db.Visible(rec) || rec.Evicted != nil {
		return
	}
	s.logf("%s: damages %s", r, d[:15])
	next := *rec
	next.Timestamp, r.lost[d] = rec.Timestamp.Next(), true
	if s.chance(50) {
		next.State = format.StateQuarantined
	} else {
		next.Inline = bytes.Repeat([]byte{'x'}, len(rec.Inline))
	}
	require.NoError(s.t, records.Write(s.t.Context(), &next))
}
