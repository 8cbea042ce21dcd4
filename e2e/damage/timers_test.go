//go:build full

package damage

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/backend"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// runTimers runs the commands of the supplied timers.
func (s *site) runTimers() {
	const rate = 50 << 20
	s.runTool(fsck.Fsck, fsck.Options{Rate: rate})
	s.runTool(fsck.Scrub, fsck.Options{Rate: rate})
}

type tool func(context.Context, *backend.Storage, fsck.Options) (*fsck.Report, error)

// holdsGrants applies hasGrants to a sector.
func (o *original) holdsGrants(place sector) bool {
	content := []byte(filetest.Read(o.t, filepath.Join(o.dir, place.file)))[place.offset:]
	return o.hasGrants(content[:min(sectorSize, len(content))])
}

// hasGrants reports whether an entry of the accounts, the teams, or their revocations begins in a
// part of a data file.
func (o *original) hasGrants(content []byte) bool {
	return slices.ContainsFunc([]string{db.AccountsList, db.TeamsList, db.RevocationsList}, func(list string) bool {
		id := o.registry.Storage().Store().Groups().Store.ID(list)
		return bytes.Contains(content, id[:])
	})
}

// The sample has the sectors with grants, and a full sweep has all sectors of the data files.
func TestSweepWithTimers(t *testing.T) {
	longtest.Skip(t)
	for name, hasBucket := range map[string]bool{"disk": false, "bucket": true} {
		t.Run(name, func(t *testing.T) {
			o := newOriginal(t, hasBucket)
			trials := 0
			for i, place := range sectorsOf(t, o.dir) {
				if place.isInIndex() || (*sample != 0 && !o.holdsGrants(place)) {
					continue
				}
				trials++
				t.Run(fmt.Sprint("passing-", i), func(t *testing.T) { o.newRun(t, trial{sector: place, fault: unreadable}).outlastTheFault() })
				t.Run(fmt.Sprint("rebuild-", i), func(t *testing.T) { o.newRun(t, trial{sector: place, fault: zeroed, losesIndex: true}).leaveToTimers() })
			}
			require.GreaterOrEqual(t, trials, 2, "the grants and their revocations lie in different sectors")
		})
	}
}

// The timers' output has no reader, so they must leave the evidence of a loss to "repair".
func TestTimersLeaveAPendingLoss(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, false)
	require.NoError(t, s.start())
	s.ci.Push("app", registrytest.Image("victim"), "victim")
	s.ci.Push("app", registrytest.Image("bystander"), "bystander")
	s.damageLastWrites(true, db.TagKey("app", "victim"))
	records := s.registry.Storage().Store()

	s.runTimers()
	require.ErrorIs(t, records.CheckComplete(t.Context()), store.ErrLossPending)

	report := s.repair(fsck.Options{Rate: 50 << 20})
	require.Equal(t, []fsck.Image{{Name: "app:victim", Repository: "app"}}, report.Images)
	require.NoError(t, records.CheckComplete(t.Context()))
}

// leaveToTimers lets the damaged registry run unattended.
func (r *run) leaveToTimers() {
	r.startDamaged()
	for range 2 { // The second run sees what the first has repaired.
		r.runTimers()
		r.requireNothingGranted()
	}
}

// outlastTheFault checks that everything is back once the sector is readable again.
func (r *run) outlastTheFault() {
	r.startDamaged()
	r.runTimers()
	r.isRepaired = true
	r.keepUsing()
	r.sector.recover(r.dir)

	r.await("an image stays broken", func() bool { return len(r.pullAll()) == 0 })
	r.await("the account stays lost", func() bool { return r.ci.As(stayer, password+stayer).Status(http.MethodGet, "/v2/") == http.StatusOK })
	current, err := teams.New(r.registry.Storage().Store()).Read(r.t.Context())
	require.NoError(r.t, err)
	require.NotNil(r.t, current.Find("shop"), "the team stays lost")
	require.Contains(r.t, current.Find("shop").Members, stayer)
	r.isRepaired = false
	r.requireContained()
}
