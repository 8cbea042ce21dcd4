package images_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// collect simulates several days in which nothing but garbage collection runs. It then checks that
// all garbage is gone and all live data remains.
func (m *model) collect() {
	for range 10 { // enough for nested manifests, postponed reviews, and the trash
		time.Sleep(m.grace + 2*time.Hour)
		for _, k := range []*kind{review, emptyTrash} {
			m.only(request{kind: k, must: true})
			if m.wrong != "" {
				return
			}
		}
		m.drain()
	}
	if left := m.leftovers(); left != "" {
		m.fail("%s", left)
		return
	}
	for _, q := range m.everything() {
		if q.kind != pull && q.kind != pullTag {
			continue
		}
		q.must = true
		m.only(q)
		if p, ok := m.calls[len(m.calls)-1].result.(pulled); ok && p.lacks != "" {
			m.fail("%s: %s lacks %s after reviews", q, p.artifact.name, p.lacks)
		}
	}
}

// newest returns the newest version of every record whose name starts with prefix, keyed by the
// rest of the name.
func (m *model) newest(prefix string) map[string]*format.Record {
	found := make(map[string]*format.Record)
	for _, g := range m.sim.Groups {
		for key, v := range g.Values {
			name, ok := strings.CutPrefix(key, prefix)
			if !ok {
				continue
			}
			rec, err := format.DecodeRecord(key, v.Data)
			if err == nil && (found[name] == nil || found[name].Timestamp < rec.Timestamp) {
				found[name] = rec
			}
		}
	}
	return found
}

// hasStrandedTag reports whether a tag of one of the strandedPushes still points to a manifest.
func (m *model) hasStrandedTag(repo string, a *artifact) bool {
	records := m.newest("tag:")
	for _, push := range m.strandedPushes() {
		for _, name := range push.tags {
			t, err := db.ParseTag(repo, name, records[repo+":"+name])
			if err == nil && push.repo == repo && push.artifact == a && t.Digest == a.digest {
				return true
			}
		}
	}
	return false
}

// leftovers describes one unreferenced object that still exists, or returns "" if there is none.
func (m *model) leftovers() string {
	used, held := make(map[string]bool), make(map[string]bool)
	var wrong []string
	for name, rec := range m.newest("manifest:") {
		repo, d, _ := strings.Cut(name, "@")
		i := artifactOf(digest.Digest(d))
		switch {
		case rec.State == format.StateTombstone:
		case db.Restorable(rec) && m.hasStrandedTag(repo, allArtifacts[i]):
		case !db.Visible(rec):
			wrong = append(wrong, fmt.Sprintf("manifest %s is still there, state %d", allArtifacts[i].name, rec.State))
		default:
			for _, l := range allArtifacts[i].layers {
				used[repo+"@"+string(l.digest)] = true
			}
		}
	}
	for name, rec := range m.newest("member:") {
		_, d, _ := strings.Cut(name, "@")
		if rec.State == format.StateTombstone {
			continue
		}
		held[d] = true
		if !used[name] {
			wrong = append(wrong, fmt.Sprintf("membership %s is still there, state %d", name, rec.State))
		}
	}
	for d, rec := range m.newest("blob:") {
		if rec.State != format.StateTombstone && !held[d] {
			wrong = append(wrong, fmt.Sprintf("blob %s is still there, state %d", d, rec.State))
		}
	}
	needed := make(map[string]bool)
	for _, prefix := range []string{"blob:", "upload:"} {
		for _, rec := range m.newest(prefix) {
			for _, x := range rec.Content.Extents {
				needed[x.ID.String()] = true
			}
		}
	}
	for _, g := range m.sim.Groups {
		for key := range g.Values {
			if rest, ok := strings.CutPrefix(key, "chunk:"); ok {
				if id, _, _ := strings.Cut(rest, ":"); !needed[id] {
					wrong = append(wrong, "chunk "+rest+" is still there")
				}
			}
		}
	}
	if len(wrong) == 0 {
		return ""
	}
	return slices.Min(wrong)
}
