package images_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/images/integrity"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
)

// inventAudits adds audit requests to the clients' scripts in some runs.
func (m *model) inventAudits(r *rand.Rand) {
	if r.IntN(4) > 0 {
		return
	}
	m.audits, m.sound = true, !m.faulty()
	for _, u := range m.users {
		for range 1 + r.IntN(2) {
			u.script = slices.Insert(u.script, r.IntN(len(u.script)+1), request{kind: auditAll})
		}
	}
}

// values returns the newest copy of each key across all groups.
func (m *model) values() map[string][]byte {
	all, newest := make(map[string][]byte), make(map[string]uint64)
	m.sim.Locked(func() {
		for _, g := range m.sim.Groups {
			for key, v := range g.Values {
				if ts := uint64(v.Timestamp); ts > newest[key] {
					all[key], newest[key] = v.Data, ts
				}
			}
		}
	})
	return all
}

func doAudit(ctx context.Context, m *model, s *images.Store, _ *store.Records, _ *call) (any, error) {
	var found []check.Finding
	err := integrity.New(s).Run(ctx, integrity.Options{
		Repair: true, Grace: m.grace, Parallel: 1, Each: imagestest.Contents(m.values),
		Found: func(f check.Finding) { found = append(found, f) },
	})
	return found, err
}

// enterAudit checks that an audit finds no problems if the run injects no faults.
func enterAudit(m *model, c *call) {
	found, _ := c.result.([]check.Finding)
	// A failed push can leave its list entry in a minority of the groups. Until a scrub copies the
	// entry, each audit may or may not see that the repository has a manifest.
	found = slices.DeleteFunc(found, func(f check.Finding) bool {
		return f.Problem == "unlisted repository" && len(m.sim.Groups) > 1 && m.begunBefore(c, func(o *call) bool {
			return o.kind == putManifest && o.repo == f.Path && o.unknown()
		})
	})
	// Likewise, the tombstone of a tag whose deletion has failed may appear between two audits.
	found = slices.DeleteFunc(found, func(f check.Finding) bool {
		return f.Problem == "name without tag" && len(m.sim.Groups) > 1 && m.begunBefore(c, func(o *call) bool {
			return o.kind == deleteTag && o.repo+":"+o.tags[0] == f.Path && o.unknown()
		})
	})
	found = slices.DeleteFunc(found, func(f check.Finding) bool {
		return f.Problem == "tag without manifest" && slices.ContainsFunc(m.strandedPushes(), func(o *call) bool {
			repo, tag, _ := strings.Cut(f.Path, ":")
			return o.repo == repo && slices.Contains(o.tags, tag)
		})
	})
	if len(found) > 0 && (m.sound || c.must) {
		m.fail("an audit finds %s", found[0])
	}
}

// strandedPushes returns the failed pushes that may have left a tag whose manifest cannot be
// restored, because clients have deleted both the manifest and one of its layers or children. Only
// an operator removes such a tag, after an audit has reported it.
func (m *model) strandedPushes() (pushes []*call) {
	for _, push := range m.calls {
		if push.kind != putManifest || len(push.tags) == 0 || !push.unknown() {
			continue
		}
		manifestDeleted, partDeleted := false, false
		for _, o := range m.calls {
			switch {
			case o.repo != push.repo:
			case o.kind == deleteManifest && o.artifact == push.artifact:
				manifestDeleted = true
			case o.kind == deleteManifest && slices.Contains(push.artifact.children, o.artifact),
				o.kind == deleteBlob && slices.Contains(push.artifact.layers, o.layer):
				partDeleted = true
			}
		}
		if manifestDeleted && partDeleted {
			pushes = append(pushes, push)
		}
	}
	return pushes
}

// auditTwice runs a repairing audit, and checks that a second audit finds nothing.
func (m *model) auditTwice() {
	time.Sleep(2 * m.grace)
	m.sim.Calm()
	m.drain()
	m.only(request{kind: auditAll})
	m.drain()
	m.only(request{kind: auditAll, must: true})
}
