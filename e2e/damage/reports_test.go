//go:build full

package damage

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/servertest"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// changeOffline stops the registry and calls change, so that the bucket misses the change.
func (s *site) changeOffline(change func(*images.Store)) {
	s.registry.Stop()
	storage, closeStorage := servertest.OpenStorage(s.t, s.settings.Storage)
	defer closeStorage()
	opened, err := images.New(storage.Store(), s.imageOptions())
	require.NoError(s.t, err)
	change(opened)
}

// damageLastWrites stops the registry, damages the last write of each key, and starts it again.
func (s *site) damageLastWrites(losesIndex bool, keys ...string) {
	groups := s.registry.Storage().Store().Groups().Store
	s.changeOffline(func(i *images.Store) { require.NoError(s.t, i.Records().Save(s.t.Context(), "memory:last", nil)) })
	for _, key := range keys {
		id := groups.ID(key)
		s.zeroLastFrame(id[:])
	}
	if losesIndex {
		require.NoError(s.t, os.RemoveAll(filepath.Join(s.dir, "group-1", "index")))
	}
	require.NoError(s.t, s.start())
}

func TestReportNamesLostTags(t *testing.T) {
	longtest.Skip(t)
	victim := registrytest.Image("victim")
	lostWithEntry := []string{db.TagKey("app", "2"), db.TagsList("app")}
	backrefs := db.BackrefList("app", victim.Digest) // Its last write only releases the push's pin.
	lostWithBackref := append([]string{backrefs, backrefs}, lostWithEntry...)
	for name, test := range map[string]struct {
		keys                      []string
		losesIndex                bool
		isNamed, isSuspect, warns bool
	}{
		"only the entry":             {keys: []string{db.TagsList("app")}},
		"tag and entry":              {keys: lostWithEntry, isNamed: true},
		"tag and entry, and index":   {keys: lostWithEntry, losesIndex: true, isNamed: true, warns: true},
		"every trace":                {keys: lostWithBackref, isSuspect: true, warns: true},
		"every trace, and the index": {keys: lostWithBackref, losesIndex: true, isSuspect: true, warns: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, false)
			require.NoError(t, s.start())
			s.ci.Push("app", registrytest.Image("bystander"), "1")
			s.ci.Push("app", victim, "2")
			s.damageLastWrites(test.losesIndex, test.keys...)

			report := s.repair(fsck.Options{})
			var named, suspects []string
			for _, image := range report.Images {
				named = append(named, image.Name)
			}
			for _, image := range report.MayLackTags {
				suspects = append(suspects, image.Name)
			}
			require.Equal(t, onlyIf(test.isNamed, "app:2"), named)
			require.Equal(t, onlyIf(test.isSuspect, "app@"+string(victim.Digest)), suspects)
			require.Equal(t, test.warns, report.MayLackImages)
			for _, f := range report.Findings {
				if f.Problem == check.UnreadableUnlisted {
					require.WithinDuration(t, time.Now(), f.Written, time.Hour)
				}
			}
		})
	}
}

// The timestamp of an upload's record would read as a date in 1970.
func TestReportDatesNoUpload(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, false)
	require.NoError(t, s.start())
	id := images.NewUploadID()
	_, err := s.images().Append(t.Context(), "app", id, 0, "", strings.NewReader("unfinished"))
	require.NoError(t, err)
	s.damageLastWrites(false, db.UploadKey(id))

	findings := s.repair(fsck.Options{}).Findings
	i := slices.IndexFunc(findings, func(f check.Finding) bool { return f.Problem.IsUnreadableValue() })
	require.GreaterOrEqual(t, i, 0)
	require.Zero(t, findings[i].Written)
}

func onlyIf(condition bool, name string) []string {
	if condition {
		return []string{name}
	}
	return nil
}

// The tag and its list entry are unreadable, so only the index can confirm the bucket's version.
func TestIndexConfirmsOnlyTheCurrentVersion(t *testing.T) {
	longtest.Skip(t)
	saved := registrytest.Image("saved")
	for name, test := range map[string]struct {
		change     func(*site, *images.Store)
		losesIndex bool
	}{
		"unchanged": {},
		"deleted": {change: func(s *site, i *images.Store) {
			require.NoError(s.t, imagestest.DeleteTag(s.t.Context(), i, "app", "1", "ci"))
		}},
		"moved": {change: func(s *site, i *images.Store) { put(s.t, i, image{"app", "1", registrytest.Image("later")}) }},
		"manifest deleted": {change: func(s *site, i *images.Store) {
			rec, err := i.Records().Read(s.t.Context(), db.ManifestKey("app", saved.Digest))
			require.NoError(s.t, err)
			_, err = i.DB().SetState(s.t.Context(), rec, format.StateDeleted, db.StepDeleted)
			require.NoError(s.t, err)
		}},
		"index lost": {losesIndex: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, true)
			require.NoError(t, s.start())
			s.ci.Push("app", saved, "1")
			s.sync()
			if test.change != nil {
				s.changeOffline(func(i *images.Store) { test.change(s, i) })
			}
			s.damageLastWrites(test.losesIndex, db.TagKey("app", "1"), db.TagsList("app"))

			report := s.repair(fsck.Options{})
			tag, err := s.images().Records().Read(t.Context(), db.TagKey("app", "1"))
			require.NoError(t, err)
			require.Equal(t, name == "unchanged", db.Visible(tag))
			if db.Visible(tag) {
				s.ci.Pull("app", "1", saved)
				require.Zero(t, report.Left)
				require.False(t, report.MayLackImages)
			}
		})
	}
}

func TestConsentIsInformed(t *testing.T) {
	longtest.Skip(t)
	o := newOriginal(t, false)
	require.NoError(t, o.start())
	lists := []string{db.AccountsList, db.TeamsList, db.RevocationsList}
	records := o.registry.Storage().Store()
	for _, list := range lists {
		require.NoError(t, records.Append(t.Context(), list, format.Drop("anything", records.Now())))
	}
	o.damageLastWrites(false, lists...)

	findings := fmt.Sprint(o.repair(fsck.Options{}).Findings)
	for _, text := range []string{findings, fmt.Sprint(o.problems())} {
		require.Contains(t, text, `the account "stayer"`)
		require.Contains(t, text, `the team "shop"`)
		require.NotContains(t, text, "leaver")
		require.Contains(t, text, "import EXPORT --tokens")
	}
}

func TestReadersMeetAPendingLoss(t *testing.T) {
	longtest.Skip(t)
	s := newSite(t, false)
	require.NoError(t, s.start())
	s.ci.Push("app", registrytest.Image("listed"), "1")
	unlisted := s.ci.Push("app", registrytest.Image("unlisted"), "2")
	s.damageLastWrites(true, db.TagsList("app"))
	exportProblems := func() []export.Problem {
		report, err := export.NewExporter(s.images(), export.ExportOptions{DryRun: true}).Run(t.Context(), "")
		require.NoError(t, err)
		return report.Problems
	}
	const inventory = "/v2/app/_elliptics/follow/inventory"

	require.Equal(t, []export.Problem{{Reason: store.ErrLossPending.Error()}}, exportProblems())
	require.Equal(t, http.StatusServiceUnavailable, s.ci.Status(http.MethodGet, inventory))
	_, err := s.images().OwnInventory(t.Context(), "app")
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, s.ci.Status(http.MethodGet, "/v2/app/tags/list"))
	s.ci.Pull("app", "2", unlisted)

	s.repair(fsck.Options{})
	require.Empty(t, exportProblems())
	require.Equal(t, http.StatusOK, s.ci.Status(http.MethodGet, inventory))
}
