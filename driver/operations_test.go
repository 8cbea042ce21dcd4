//go:build full

package driver_test

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/distribution/distribution/v3/registry/storage"
	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/elliptics-registry/elliptics-registry/driver"
)

// operation is something that a client or an operator does with a site.
type operation struct {
	name      string
	maxWrites int  // roughly
	collects  bool // it runs in a process of garbage-collect
	run       func(*site) (succeeded bool)
	// mayChange reports whether the operation may keep a reference from pulling as before.
	mayChange func(r ref, parts []digest.Digest) bool
	// After a success, pushed must pull as manifest, and deleted must not pull.
	pushed, deleted ref
	manifest        digest.Digest
}

var (
	repositories = []string{"app", "app/nested", "zoo"}
	tagNames     = []string{"v1", "v2", "_uploads"}
	largeLayer   = random(1, 140_000)
	layers       = [][]byte{largeLayer, []byte("first layer"), []byte("second layer"), []byte("third layer")}
)

func describe(mediaType string, content []byte) v1.Descriptor {
	return v1.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
}

func encode(m document) []byte {
	m.SchemaVersion = 2
	content, _ := json.Marshal(m) // It has only strings and numbers.
	return content
}

// image shares its layer with others. Its config is unique, so a sweep of the image always shows.
type image struct {
	repository string
	number     int
}

func (i image) config() []byte { return fmt.Appendf(nil, `{"author":"%s %d"}`, i.repository, i.number) }
func (i image) layer() []byte  { return layers[i.number%len(layers)] }

func (i image) manifest() []byte {
	return encode(document{
		MediaType: v1.MediaTypeImageManifest,
		Config:    new(describe(v1.MediaTypeImageConfig, i.config())), Layers: []v1.Descriptor{describe(v1.MediaTypeImageLayer, i.layer())},
	})
}

func (i image) digest() digest.Digest { return digest.FromBytes(i.manifest()) }

// pushOf pushes an image, by its digest if the tag is empty.
func pushOf(i image, tag string) operation {
	r := ref{i.repository, tag}
	if tag == "" {
		r.name = i.digest().String()
	}
	return operation{
		name: fmt.Sprint("push ", i, " as ", r), maxWrites: 60, pushed: r, manifest: i.digest(),
		mayChange: func(other ref, _ []digest.Digest) bool { return other == r && r.isTag() },
		run: func(s *site) bool {
			return s.pushBlob(i.repository, i.layer(), 1+i.number/len(layers)) && s.pushBlob(i.repository, i.config(), 1) && s.pushManifest(r, i.manifest())
		},
	}
}

func indexPushOf(i image, tag string) operation {
	index := encode(document{MediaType: v1.MediaTypeImageIndex, Manifests: []v1.Descriptor{describe(v1.MediaTypeImageManifest, i.manifest())}})
	op := pushOf(i, tag)
	op.name += " in an index"
	op.maxWrites = 70
	op.manifest = digest.FromBytes(index)
	op.run = func(s *site) bool { return pushOf(i, "").run(s) && s.pushManifest(op.pushed, index) }
	return op
}

func mountOf(layer []byte, from, to string) operation {
	target := fmt.Sprintf("/v2/%s/blobs/uploads/?mount=%s&from=%s", to, digest.FromBytes(layer), from)
	return operation{name: "POST " + target, maxWrites: 6, run: func(s *site) bool {
		return s.request(http.MethodPost, target, "", nil).Code < http.StatusBadRequest
	}}
}

func unfinishedUploadTo(repository string, cancels bool) operation {
	return operation{name: fmt.Sprint("upload to ", repository, ", canceled: ", cancels), maxWrites: 12, run: func(s *site) bool {
		location, ok := s.upload(repository, largeLayer, 1)
		return ok && (!cancels || s.request(http.MethodDelete, location, "", nil).Code == http.StatusNoContent)
	}}
}

// deletionOf deletes a tag, or a manifest or a layer by its digest.
func deletionOf(repository, kind, name string) operation {
	target := "/v2/" + repository + "/" + kind + "/" + name
	deleted := ref{repository, name}
	return operation{
		name: "DELETE " + target, maxWrites: 16, deleted: deleted,
		mayChange: func(r ref, parts []digest.Digest) bool {
			return r == deleted || (r.repository == repository && slices.Contains(parts, digest.Digest(name)))
		},
		run: func(s *site) bool {
			code := s.request(http.MethodDelete, target, "", nil).Code
			return code == http.StatusAccepted || code == http.StatusNotFound
		},
	}
}

var purge = operation{name: "purge of uploads", maxWrites: 4, run: func(s *site) bool {
	// After a crash, Distribution reports the names of missing uploads, and continues.
	deleted, errs := storage.PurgeUploads(s.t.Context(), s.host, time.Now().Add(time.Minute), true)
	s.note("purged", len(deleted), len(errs))
	return len(errs) == 0
}}

var nextDay = operation{name: "a day passes", maxWrites: 6, run: func(s *site) bool {
	if d, ok := s.host.StorageDriver.(*driver.Driver); ok {
		time.Sleep(26 * time.Hour)
		_, _ = d.EmptyTrash(s.t.Context()) // It keeps what an outage or damage leaves in doubt.
	}
	return true
}}

func collectionWith(opt storage.GCOpts) operation {
	return operation{
		name: fmt.Sprintf("garbage-collect --dry-run=%t --delete-untagged=%t", opt.DryRun, opt.RemoveUntagged), maxWrites: 30, collects: true,
		mayChange: func(r ref, _ []digest.Digest) bool { return opt.RemoveUntagged && !opt.DryRun && !r.isTag() },
		run: func(s *site) bool {
			err := s.markAndSweep(opt)
			if err != nil {
				s.t.Log(err)
			}
			s.note("collected", err == nil)
			return err == nil
		},
	}
}

var fullCollection = collectionWith(storage.GCOpts{RemoveUntagged: true})

func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func randomImage(r *rand.Rand) image { return image{pick(r, repositories), r.IntN(6)} }

func randomPush(r *rand.Rand) operation { return pushOf(randomImage(r), pick(r, tagNames)) }

func randomCollection(r *rand.Rand) operation {
	return collectionWith(storage.GCOpts{DryRun: r.IntN(4) == 0, RemoveUntagged: r.IntN(3) > 0})
}

func randomOperation(r *rand.Rand) operation {
	i := randomImage(r)
	switch n := r.IntN(20); {
	case n < 6:
		return randomPush(r)
	case n < 7:
		return pushOf(i, "")
	case n < 8:
		return indexPushOf(i, pick(r, tagNames))
	case n < 9:
		return mountOf(i.layer(), i.repository, pick(r, repositories))
	case n < 10:
		return unfinishedUploadTo(i.repository, r.IntN(2) == 0)
	case n < 12:
		return deletionOf(i.repository, "manifests", pick(r, tagNames))
	case n < 14:
		return deletionOf(i.repository, "manifests", i.digest().String())
	case n < 15:
		return deletionOf(i.repository, "blobs", digest.FromBytes(i.layer()).String())
	case n < 16:
		return purge
	case n < 17:
		return nextDay
	}
	return randomCollection(r)
}

// attempt runs an operation as a process that may crash.
func (s *site) attempt(op operation, c crash) (succeeded bool, p *process) {
	mode := s.host.mode
	if op.collects {
		mode = driver.ModeFor(context.Background())
	}
	p = s.withDriver(mode, c, func() {
		succeeded = op.run(s)
		time.Sleep(2 * time.Second) // Let any compaction run.
	})
	return succeeded, p
}
