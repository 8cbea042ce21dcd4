package bucket_test

import (
	"bytes"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/restore"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
)

// simSnapshot is what the checks know about a snapshot.
type simSnapshot struct {
	writer    *simRegistry
	published time.Time
	number    int // counts the snapshots of all registries
	// needs holds prefixes of keys, of which each must have an object. It is set once a status has
	// claimed that the snapshot is complete.
	needs []string
}

// store creates an object.
func (s *sim) store(writer *simRegistry, key string, o simObject) {
	if old, ok := s.bucket.ever[key]; ok && key != "registry.json" && key != "stopped.json" && !bytes.Equal(old, o.content) {
		s.failf("%s is written twice", key)
	}
	if d := layout.BlobDigest(key); d != "" && d != digest.FromBytes(o.content) {
		s.failf("%s does not match its digest", key)
	}
	if name, ok := strings.CutPrefix(key, "snapshots/"); ok && s.snapshots[name] == nil {
		s.snapshots[name] = &simSnapshot{writer: writer, published: s.now, number: len(s.snapshots)}
	}
	s.bucket.ever[key] = o.content
	s.bucket.put(key, o)
	if strings.HasPrefix(key, "sweeps/") {
		s.excuseOvertaken(writer)
	}
}

// delete removes an object, and checks that every complete snapshot stays complete.
func (s *sim) delete(op *operation, key string) {
	s.bucket.remove(key)
	s.checkEvictedSurvive(op, layout.BlobDigest(key))
	if op.kind == "purge" {
		s.destroyed[layout.BlobDigest(key)] = true
	}
	if op.kind == "purge" || strings.HasPrefix(key, "snapshots/") || s.destroyed[layout.BlobDigest(key)] {
		return
	}
	for _, snapshot := range s.bucket.below("snapshots/") {
		for _, prefix := range s.snapshots[snapshot[len("snapshots/"):]].needs {
			if strings.HasPrefix(key, prefix) && len(s.bucket.below(prefix)) == 0 {
				s.failf("%s needs the deleted object %s", snapshot, key)
			}
		}
	}
}

// checkDeletionAllowed checks a DELETE when it is sent.
func (s *sim) checkDeletionAllowed(op *operation, key string) {
	if op.kind != "round" && op.kind != "sweep" {
		return
	}
	h := s.history()
	if open := h.Open(); len(open) > 1 && op.history != nil && slices.Equal(open, op.history.Open()) && op.starts == s.started {
		s.failf("%s is deleted while the branches %v are open", key, open)
	}
	var name layout.Name
	if text, ok := strings.CutPrefix(key, "snapshots/"); !ok || name.UnmarshalText([]byte(text)) != nil || !h.Has(name) {
		return
	}
	own := h.Of(name.Branch)
	if own[len(own)-1].Name == name && !s.dropped[name.Branch] && !s.isContinued(h, name) {
		s.failf("the last snapshot of the branch %s expires", name.Branch)
	}
	if h.Chain(own[len(own)-1].Name)[0].Name != name || len(own) == 1 || h.SupersededBy(name.Branch) != "" {
		return
	}
	// A paused writer can publish a low sequence number days late, so the order of names misleads.
	oldest := s.snapshots[slices.MinFunc(own[1:], func(a, b layout.Entry) int {
		return s.snapshots[a.String()].number - s.snapshots[b.String()].number
	}).String()]
	if later := len(s.snapshots) - oldest.number; later < int(simHistory/time.Hour)*3/4 {
		s.failf("after the expiry of %s, the history reaches back only %d snapshots", name, later)
	}
	if age := s.now.Sub(oldest.published); age < simHistory*3/4 && !s.bucketClockJumped {
		s.failf("after the expiry of %s, the history reaches back only %v", name, age)
	}
}

// isExcused reports whether an image may be missing from the backup of a registry.
func (s *sim) isExcused(r *simRegistry, d digest.Digest, problems bool) bool {
	return d != "" && slices.ContainsFunc(s.image(d).needs, func(blob digest.Digest) bool { return s.destroyed[blob] || problems && r.lost[blob] })
}

// simClaim says that a snapshot has the changes up to the entry since of the registry's log.
type simClaim struct {
	snapshot, newest layout.Name
	since            int
}

// prove checks the claim of a status, by reading its snapshot and then the branch's newest
// snapshot.
func (s *sim) prove(r *simRegistry, status bucket.Status) {
	if status.Snapshot == "" || status.ReadOnly != "" {
		return
	}
	var name layout.Name
	require.NoError(s.t, name.UnmarshalText([]byte(status.Snapshot)))
	h, known := s.history(), s.snapshots[status.Snapshot]
	isAlone := !slices.ContainsFunc(h.Entries, func(e layout.Entry) bool {
		other := s.snapshots[e.String()]
		return other.writer != r && (known == nil || other.number >= known.number || e.Sequence >= name.Sequence)
	})
	if !h.Has(name) {
		if isAlone {
			s.failf("%s claims the missing snapshot %s", r, name)
		}
		return
	}
	newest := h.Of(name.Branch)[len(h.Of(name.Branch))-1].Name
	claim := simClaim{name, newest, s.readings[status.Synced.UnixNano()]}
	if claim == r.proved && maps.Equal(r.provedFor, r.log[len(r.log)-1]) {
		return
	}
	r.proved = claim
	r.provedFor = r.log[len(r.log)-1]
	if status.ProblemCount > 0 && len(r.lost) == 0 && (!s.evicts || len(s.destroyed) == 0) {
		s.failf("%s reports problems without damage: %v", r, status.Problems)
	}
	since := r.log[s.readings[status.Synced.UnixNano()]:]
	s.compare(r, name, since, status.ProblemCount > 0)
	if known.needs == nil && status.ProblemCount == 0 {
		known.needs = s.needsOf(name)
	}
	if isAlone && newest != name && !s.isBroken(newest) {
		s.compare(r, newest, since, true)
	}
}

// isBroken reports whether a snapshot lacks a part, because its writer was paused during a sweep.
func (s *sim) isBroken(name layout.Name) bool {
	return slices.ContainsFunc(s.partsOf(name), func(p layout.Part) bool { return len(s.bucket.below(p.Key)) == 0 })
}

func (s *sim) needsOf(name layout.Name) []string {
	return s.needs.get(s.catalogVersion(name), func() (needs []string, _ bool) {
		_, err := s.checker.EachLine(s.t.Context(), []layout.Entry{{Name: name}}, map[string]bool{}, func(part string, l *layout.Line) {
			needs = append(needs, part)
			if l.Manifest != nil {
				for _, d := range s.image(l.Manifest.Digest).needs {
					needs = append(needs, layout.BlobKey(d, ""))
				}
			}
		})
		require.NoError(s.t, err)
		slices.Sort(needs)
		return slices.Compact(needs), true
	})
}

// compare checks that each tag and manifest of a snapshot has one of the given states, and that
// each offered image is complete.
func (s *sim) compare(r *simRegistry, name layout.Name, states []contents, problems bool) {
	got := s.restored.get(s.catalogVersion(name), func() (contents, bool) { return s.offered(name) })
	s.compareContents(r, name.String(), got, states, problems)
}

// offered returns what a restore of a snapshot offers, and checks the blobs. isIntact is false if
// the restore has left something out, in which case the result also depends on earlier snapshots.
func (s *sim) offered(name layout.Name) (_ contents, isIntact bool) {
	ctx := s.t.Context()
	source, err := restore.Open(ctx, s.checker, restore.SourceOptions{Choice: restore.Choice{Snapshot: name.String()}, TempDir: s.dir})
	if err != nil {
		s.failf("%s cannot be restored: %v", name, err)
	}
	defer source.Close()
	if s.isBroken(name) {
		s.failf("%s lacks a part", name)
	}
	got := make(contents)
	repositories, _ := source.Repositories(ctx)
	for _, repository := range repositories {
		require.NoError(s.t, source.Entries(ctx, repository, func(d digest.Digest, _, tag string) error {
			if tag != "" {
				got[repository+":"+tag] = d
				return nil
			}
			got[repository+"@"+string(d)] = d
			for _, needed := range append([]digest.Digest{d}, s.image(d).needs...) {
				body, _, err := source.Open(ctx, repository, needed)
				if err != nil {
					s.failf("%s offers %s without %s", name, d, needed)
				}
				if content, _ := io.ReadAll(body); !s.destroyed[needed] {
					require.Equal(s.t, needed, digest.FromBytes(content))
				}
			}
			return nil
		}))
	}
	return got, len(source.Skipped) == 0
}

func (s *sim) compareContents(r *simRegistry, name string, got contents, states []contents, problems bool) {
	for _, repository := range simRepositories {
		var keys []string
		for _, tag := range simTags {
			keys = append(keys, repository+":"+tag)
		}
		for _, im := range s.images {
			// A tag that falls back can bring a deleted manifest along.
			if key := repository + "@" + string(im.Digest); got[key] == "" {
				keys = append(keys, key)
			}
		}
		for _, key := range keys {
			if len(r.log)-len(states) < r.doubtUntil[key] {
				continue
			}
			if !slices.ContainsFunc(states, func(c contents) bool { return c[key] == got[key] || s.isExcused(r, c[key], problems) }) {
				s.failf("%s of %s has %s = %q, but the registry had %q when the claim was made", name, r, key, got[key], states[0][key])
			}
		}
	}
}

// checkPulls checks that every manifest of a restored store has its blobs.
func (s *sim) checkPulls(opened *images.Store, c contents) {
	for key, d := range c {
		repository := key[:strings.IndexAny(key, ":@")]
		for _, blob := range s.image(d).needs {
			b, err := opened.Blob(s.t.Context(), repository, blob)
			if err != nil {
				s.failf("the restored image %s lacks a blob: %v", key, err)
			}
			if b.Evicted() {
				if !s.hasObject(blob) {
					s.failf("the restored image %s lacks the object of %s", key, blob)
				}
				continue
			}
			got, err := digest.FromReader(b.Reader(s.t.Context(), 0, -1))
			require.NoError(s.t, err)
			require.Equal(s.t, blob, got)
		}
	}
}
