//go:build full

package damage

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/fsck"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/denylist"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/scans"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/teamretention"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/check"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

const leaverPassword = password + " of the leaver"

// revoked holds the grants that have ended before the damage.
type revoked struct {
	token     string
	exception exceptions.Exception
	team      *teams.Team // its retention rules were removed
}

func (r *run) requireNothingGranted() {
	t, ctx := r.t, r.t.Context()
	records := r.registry.Storage().Store()
	status := r.ci.Status(http.MethodGet, "/v2/"+strings.Replace(blocked, ":", "/manifests/", 1))
	require.Contains(t, []int{http.StatusForbidden, http.StatusServiceUnavailable}, status, "the block is lifted")
	// A hole can hide a token's revocation entirely, until the bucket or the operator repeats it.
	hasSavedRevocations := r.objects != nil && r.isRepaired
	mayLackRevocation := r.losesIndex && records.CheckNotSuspended(ctx) != nil && !hasSavedRevocations
	if !mayLackRevocation {
		require.NotEqual(t, http.StatusOK, r.ci.As("robot", r.revoked.token).Status(http.MethodGet, "/v2/"), "the token is back")
	}
	if people, err := accounts.New(records).Read(ctx); err == nil && people.Find("leaver").PasswordHash() != nil {
		require.Equal(t, http.StatusServiceUnavailable, r.ci.As("leaver", leaverPassword).Status(http.MethodGet, "/v2/"), "the account is back")
	}
	for _, team := range teams.New(records).Lookup(ctx).Teams() {
		require.NotContains(t, team.Members, "leaver", "the member is back")
	}
	if saved, err := teamretention.New(r.images(), nil, nil).Read(ctx, r.revoked.team); err == nil && records.CheckNotSuspended(ctx) == nil {
		require.Zero(t, saved, "the team's retention rule is back")
	}
	if stored, err := exceptions.Read(ctx, r.images()); err == nil && !stored.Damaged() {
		require.Empty(t, stored.Current(r.images().Now()), "the exception is back")
	}
}

// repeatDecisions repeats the block and the revocations, but only if the report asks for that.
func (r *run) repeatDecisions(report *fsck.Report) {
	t, ctx := r.t, r.t.Context()
	wasSuspended := report.Problems["suspended access"] > 0
	if wasSuspended || slices.ContainsFunc(report.Findings, func(f check.Finding) bool { return f.Path == db.BlocksList }) {
		require.NoError(t, r.images().Block(ctx, denylist.Entry{Image: blocked}))
	}
	if !wasSuspended {
		return
	}
	// Most of these grants have stayed revoked, and requireNothingGranted checks the result.
	records := r.registry.Storage().Store()
	_, _ = tokens.New(records, tokens.Options{}).Revoke(ctx, r.revoked.token)
	_ = accounts.New(records).Remove(ctx, "leaver")
	_, _ = teams.New(records).RemoveUser(ctx, "leaver")
	_ = teamretention.New(r.images(), nil, nil).Remove(ctx, r.revoked.team)
	require.NoError(t, exceptions.Withdraw(ctx, r.images(), r.revoked.exception.ID, r.revoked.exception.Until))
}

// zeroLast overwrites the last occurrence of a text in the data file, and the bytes before it.
func (s *site) zeroLast(text string, before int) {
	path := filepath.Join(s.dir, sectorsOf(s.t, s.dir)[0].file)
	content := []byte(filetest.Read(s.t, path))
	at := bytes.LastIndex(content, []byte(text))
	clear(content[at-before : at+len(text)])
	require.NoError(s.t, os.WriteFile(path, content, 0o600))
}

// zeroLastFrame overwrites the engine's last frame with a key's ID. Another frame must follow it.
func (s *site) zeroLastFrame(id []byte) {
	path := filepath.Join(s.dir, sectorsOf(s.t, s.dir)[0].file)
	content := []byte(filetest.Read(s.t, path))
	rest := content[bytes.LastIndex(content, id):]
	frame, _, isFollowed := bytes.Cut(rest, []byte("ELS\x01"))
	require.True(s.t, isFollowed)
	clear(frame)
	require.NoError(s.t, os.WriteFile(path, content, 0o600))
}

// A rebuild loses all copies of the revocations, and leaves their lists looking intact.
func TestLostRevocationsGrantNothing(t *testing.T) {
	longtest.Skip(t)
	o := &original{site: newSite(t, false)}
	require.NoError(t, o.start())
	revoke := o.grant(o.images())
	records := o.registry.Storage().Store()
	_, valid, err := tokens.New(records, tokens.Options{}).Create(t.Context(), tokens.Token{For: policy.User{Name: "robot:stays"}})
	require.NoError(t, err)
	require.NoError(t, records.Save(t.Context(), "memory:first", nil))
	revoke()
	require.NoError(t, o.images().Block(t.Context(), denylist.Entry{Image: blocked}))
	require.NoError(t, records.Save(t.Context(), "memory:last", nil))
	o.registry.Stop()
	log := filetest.Read(t, filepath.Join(o.dir, sectorsOf(t, o.dir)[0].file))
	o.zeroLast("memory:last", strings.Index(log, "memory:last")-strings.Index(log, "memory:first"))
	require.NoError(t, os.RemoveAll(filepath.Join(o.dir, "group-1", "index")))

	r := &run{site: o.site, revoked: o.revoked, trial: trial{losesIndex: true}}
	require.NoError(t, r.start())
	r.requireNothingGranted()
	report := r.repair(fsck.Options{})
	require.Positive(t, report.Left)
	r.registry.Stop()
	require.NoError(t, r.start())
	r.requireNothingGranted()
	require.Equal(t, http.StatusOK, r.ci.As("robot", valid).Status(http.MethodGet, "/v2/"))

	preview, err := fsck.Fsck(t.Context(), r.registry.Storage(), fsck.Options{Images: r.imageOptions(), DryRun: true})
	require.NoError(t, err)
	require.Contains(t, preview.Problems, check.Problem("suspended access"))
	require.NotContains(t, fmt.Sprint(preview.Findings), "fsck --repair")
	_, err = fsck.Fsck(t.Context(), r.registry.Storage(), fsck.Options{Images: r.imageOptions()})
	require.NoError(t, err)
	require.ErrorIs(t, r.registry.Storage().Store().CheckNotSuspended(t.Context()), store.ErrSuspended, "fsck --repair has accepted the loss")
	stored, err := exceptions.Read(t.Context(), r.images())
	require.NoError(t, err)
	assert.Empty(t, stored.Problems(), "intact exceptions are reported as damaged")

	r.repeatDecisions(report)
	report = r.repair(fsck.Options{Consent: check.DiscardUnreadable})
	require.Contains(t, report.Problems, check.Problem("suspended access"))
	require.NoError(t, r.registry.Storage().Store().CheckNotSuspended(t.Context()))
	r.requireNothingGranted()
}

func TestLostTombstoneRevivesNoToken(t *testing.T) {
	longtest.Skip(t)
	o := newOriginal(t, false)
	id := o.registry.Storage().Store().Groups().Store.ID("token:" + tokens.IDOf(o.revoked.token))
	o.zeroLast(string(id[:]), 0)
	require.NoError(t, os.RemoveAll(filepath.Join(o.dir, "group-1", "index")))
	require.NoError(t, o.start())
	require.Equal(t, http.StatusUnauthorized, o.ci.As("robot", o.revoked.token).Status(http.MethodGet, "/v2/"))
}

func TestAcceptedLossKeepsRestrictions(t *testing.T) {
	longtest.Skip(t)
	for name, losesIndex := range map[string]bool{"unreadable": false, "rebuild": true} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			s := newOriginal(t, false)
			require.NoError(t, s.start())
			sessions := func() *tokens.Store { return tokens.New(s.registry.Storage().Store(), tokens.Options{}) }
			session := access.Session{User: "ci", ID: "1", Began: time.Now(), Expires: time.Now().Add(access.SessionLifetime)}
			require.NoError(t, sessions().SignOut(ctx, session))
			groups := s.registry.Storage().Store().Groups().Store
			s.registry.Stop()
			for _, key := range []string{"signout:ci", db.ScanningKey} {
				id := groups.ID(key)
				s.zeroLast(string(id[:]), 0)
				s.zeroLast(key, 0)
			}
			if losesIndex {
				require.NoError(t, os.RemoveAll(filepath.Join(s.dir, "group-1", "index")))
			}
			require.NoError(t, s.start())
			require.Zero(t, s.repair(fsck.Options{Consent: check.DiscardUnreadable}).Left)

			began, err := scans.New(s.images()).Began(ctx)
			require.NoError(t, err)
			assert.Zero(t, began.Unix(), "unscanned images are exempt")
			hasEnded, err := sessions().SignedOut(ctx, session)
			require.NoError(t, err)
			require.True(t, hasEnded, "the session is back")
			hasEnded, err = sessions().SignedOut(ctx, access.Session{User: "ci", ID: "2", Began: time.Now(), Expires: time.Now().Add(time.Hour)})
			require.NoError(t, err)
			require.False(t, hasEnded, "nobody can sign in")
		})
	}
}
