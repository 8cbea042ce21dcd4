package bucket_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket/evict"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// Layers can be evicted, configurations cannot, and the disk has no room for a layer.
const (
	simMaxResident = 50
	simLocal       = 60
)

func (s *sim) layers() (layers []digest.Digest) {
	for _, im := range s.images[:6] {
		layers = append(layers, im.needs[1])
	}
	return slices.Compact(layers)
}

func (s *sim) blobRecord(r *simRegistry, d digest.Digest) *format.Record {
	rec, err := r.clients.DB().Records().Read(s.t.Context(), db.BlobKey(d))
	require.NoError(s.t, err)
	return rec
}

// isEvicted reports whether a registry offers a blob that is not on its disk.
func (s *sim) isEvicted(r *simRegistry, d digest.Digest) bool {
	rec := s.blobRecord(r, d)
	return rec.Exists() && rec.Evicted != nil && !db.Unreadable(rec)
}

func (s *sim) hasObject(d digest.Digest) bool { return len(s.bucket.below(layout.BlobKey(d, ""))) > 0 }

// evict runs a pass of the evictor, unless one is paused.
func (s *sim) evict(r *simRegistry, p *simProcess) error {
	if !s.evicts || p.evicts || p.ctx.Err() != nil {
		return nil
	}
	p.evicts = true
	defer func() { p.evicts = false }()
	var resident []digest.Digest
	for _, d := range s.layers() {
		if !s.isEvicted(r, d) {
			resident = append(resident, d)
		}
	}
	alone, keys := s.started == 1, len(s.bucket.ever)
	hadObject := slices.DeleteFunc(slices.Clone(resident), func(d digest.Digest) bool { return !s.hasObject(d) })
	err := p.Evict(s.begin("evict", p))
	for _, d := range resident {
		if !s.isEvicted(r, d) {
			continue
		}
		s.logf("%s has evicted %s", r, d[:15])
		neverHadObject := !slices.Contains(hadObject, d) && len(s.bucket.ever) == keys
		if neverHadObject || alone && s.started == 1 && !s.hasObject(d) && !s.destroyed[d] {
			s.failf("%s is evicted without an object", d)
		}
	}
	s.logf("%s: eviction: %v", r, err)
	return err
}

// checkEvictedSurvive is called after an object of a blob was deleted. A registry's own cleanup
// must never delete the last copy. A registry that has fallen behind another one can lose blobs.
func (s *sim) checkEvictedSurvive(op *operation, d digest.Digest) {
	if d == "" {
		return
	}
	s.excuseOvertaken(op.registry)
	for _, r := range s.registries {
		if s.hasObject(d) || !s.isEvicted(r, d) {
			continue
		}
		if r == op.registry && !s.destroyed[d] {
			s.failf("%s deletes the last copy of its evicted blob %s", r, d)
		}
		r.lost[d], r.overtaken[d] = true, true
	}
}

// excuseOvertaken is called after a registry has deleted or condemned objects. It excuses the other
// registries' evicted blobs whose own object is gone, and whose remaining objects are condemned,
// because a registry never switches to a condemned object.
func (s *sim) excuseOvertaken(by *simRegistry) {
	for _, r := range s.registries {
		for _, d := range s.blobs() {
			if r != by && s.isEvicted(r, d) && !s.hasUsableObject(r, d) {
				r.lost[d] = true
				r.overtaken[d] = true
			}
		}
	}
}

func (s *sim) hasUsableObject(r *simRegistry, d digest.Digest) bool {
	keys := s.bucket.below(layout.BlobKey(d, ""))
	if slices.Contains(keys, layout.BlobKey(d, s.blobRecord(r, d).Evicted.Object)) {
		return true
	}
	_, condemned, err := s.checker.Condemned(s.t.Context())
	return err != nil || slices.ContainsFunc(keys, func(key string) bool { return !condemned[key] })
}

// noteMissingObjects excuses the evicted blobs that a disk had lost before it was started.
func (s *sim) noteMissingObjects(r *simRegistry) {
	for _, d := range s.blobs() {
		if s.isEvicted(r, d) && !s.hasObject(d) {
			r.lost[d] = true
		}
	}
}

// checkAcknowledged checks that a rolled-back disk accepts no image on top of deleted objects.
func (s *sim) checkAcknowledged(r *simRegistry, im *simImage) {
	for _, blob := range im.blobs {
		if d := digest.FromBytes(blob); s.isEvicted(r, d) && !s.hasObject(d) && !s.destroyed[d] && !r.overtaken[d] {
			s.failf("%s acknowledges %s, whose blob %s is nowhere", r, im.Digest, d)
		}
	}
}

// pull downloads a layer that a registry offers. Sometimes the registry has the wrong bucket.
func (s *sim) pull(r *simRegistry, d digest.Digest) {
	rec := s.blobRecord(r, d)
	if !db.Visible(rec) || rec.Evicted == nil && r.lost[d] {
		return
	}
	ctx := s.begin("pull", r.processes[0])
	wrong := s.faulty && s.chance(15)
	operationOf(ctx).wrongBucket = wrong
	reader := r.clients.ReadRecord(ctx, d, rec, 0, -1)
	defer reader.Close()
	content, err := io.ReadAll(reader)
	s.logf("%s: pull %s: %v", r, d[:15], err)
	switch {
	case err == nil:
		if digest.FromBytes(content) != d && !r.lost[d] || digest.FromBytes(content) != d && s.blobRecord(r, d).Same(rec) {
			s.failf("a pull of %s completes with wrong bytes", d)
		}
	case ctx.Err() != nil: // The process was killed during the pull.
	case errors.Is(err, images.ErrBlobUnknown):
		if wrong || !s.destroyed[d] && !r.lost[d] && s.blobRecord(r, d).Exists() {
			s.failf("%s reports the intact blob %s as missing", r, d)
		}
	case !errors.Is(err, images.ErrBucketUnavailable) || !s.faulty && !s.destroyed[d] && !r.lost[d]:
		s.failf("%s cannot serve %s: %v", r, d, err)
	}
}

// corrupt changes or truncates an object of a layer.
func (s *sim) corrupt(d digest.Digest) {
	if keys := s.bucket.below(layout.BlobKey(d, "")); len(keys) > 0 {
		key := pick(s, keys)
		o := s.bucket.objects[key]
		o.content = bytes.Repeat([]byte{'x'}, len(o.content)-s.rand.IntN(2))
		s.logf("somebody corrupts %s", key)
		s.bucket.put(key, o)
		s.destroyed[d] = true
	}
}

// removeCorrupt does what the manual advises for objects whose bytes have changed.
func (s *sim) removeCorrupt() {
	for _, key := range slices.Clone(s.bucket.below("blobs/")) {
		if digest.FromBytes(s.bucket.objects[key].content) != layout.BlobDigest(key) {
			s.bucket.remove(key)
		}
	}
}

// evictionStep takes a step that only a registry with eviction has.
func (s *sim) evictionStep(r *simRegistry, p *simProcess) {
	switch n := s.rand.IntN(100); {
	case n < 50:
		if s.chance(70) {
			s.work(r, p)
		}
		_ = s.evict(r, p) // Faults make passes fail.
	case n < 92:
		s.pull(r, pick(s, s.layers()))
	case n < 96:
		s.corrupt(pick(s, s.layers()))
	default:
		s.setLocal(r, simLocal-r.local)
	}
}

func (s *sim) setLocal(r *simRegistry, local int64) {
	s.logf("%s restarts with local = %d", r, local)
	r.local = local
	for i := range r.processes {
		s.restart(r, i)
	}
}

// checkWayBack checks that a healthy registry evicts all layers, and that they all return.
func (s *sim) checkWayBack(r *simRegistry) {
	for _, im := range s.images[:6] {
		s.upload(r, simRepositories[0], im, false)
	}
	damaged := maps.Clone(r.lost)
	for _, local := range []int64{simLocal, 0} {
		s.setLocal(r, local)
		s.work(r, r.processes[0])
		require.NoError(s.t, s.evict(r, r.processes[0]))
		status := s.work(r, r.processes[0])
		if status.Evicts != (local > 0) {
			s.failf("with local = %d, the status has evicts = %v", local, status.Evicts)
		}
		for _, d := range s.layers() {
			if s.isEvicted(r, d) != (local > 0) && !damaged[d] {
				s.failf("with local = %d, %s is in the wrong place", local, d)
			}
			s.pull(r, d)
		}
	}
}

func (s *sim) attach(opened *images.Store, b *layout.Bucket) {
	if s.evicts {
		evict.Attach(opened, b, nil).RecordUseNow(simMaxResident)
	}
}

// clientContext returns the context of a client's request, which is never paused.
func (s *sim) clientContext(r *simRegistry) context.Context {
	return context.WithValue(s.t.Context(), operationKey{}, &operation{kind: "client", registry: r})
}
