package pullrules

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

func (f *fixture) approve(rule, repository, target string) exceptions.Exception {
	e, err := exceptions.Approve(f.t.Context(), f.images, exceptions.Exception{Rule: rule, Repository: repository, Target: target, Reason: "why", By: "ann"}, 10*day)
	require.NoError(f.t, err)
	return e
}

func TestApprovedExceptionForAVulnerability(t *testing.T) {
	f := newSeverityFixture(t)
	f.rule.Approvers = []string{"ann"}
	f.reload()
	f.ahead = 8 * day
	image := f.scanned(f.image(), fixable("CVE-2026-1", scan.High, "GHSA-aaaa"), fixable("CVE-2026-2", scan.High))
	f.approve("staging", repository, "CVE-2026-1")
	f.approve("production", "prod/other", "CVE-2026-1")
	require.Equal(t, vulnerable+"CVE-2026-1, CVE-2026-2", f.verdict(image))
	first := f.approve("production", repository, "ghsa-aaaa")
	require.Equal(t, vulnerable+"CVE-2026-2", f.verdict(image))
	f.approve("production", exceptions.AllRepositories, "CVE-2026-2")
	require.Empty(t, f.verdict(image))

	effective, err := f.Effective(t.Context())
	require.NoError(t, err)
	require.Equal(t, []Exception{{"production", first.Until, "ann", "why"}}, effective.VulnerabilityExceptions(repository, []string{"CVE-2026-1", "GHSA-aaaa"}))
	require.Empty(t, f.Rules(repository)[0].Exceptions, "the configured rule is unchanged")

	f.ahead = time.Until(first.Until)
	require.Contains(t, f.verdict(image), vulnerable+"CVE-2026-1", "at its expiry")
	f.ahead = 8 * day
	require.NoError(t, exceptions.Withdraw(t.Context(), f.images, first.ID, first.Until))
	require.Equal(t, vulnerable+"CVE-2026-1", f.verdict(image))
}

// unreadableExceptions is a storage in which only the list of withdrawals cannot be read.
type unreadableExceptions struct{ *imagestest.MemStore }

func (s unreadableExceptions) Read(ctx context.Context, group uint32, key string, offset, size uint64) (kv.Value, error) {
	if key == db.WithdrawalsList {
		return kv.Value{}, imagestest.ErrDown
	}
	return s.MemStore.Read(ctx, group, key, offset, size)
}

func TestDoubtfulExceptionsOnlyRefuseMore(t *testing.T) {
	f := newFixture(t)
	platform, configured := f.image(), f.image()
	index := f.index(platform)
	approved := f.approve("production", repository, string(index.Digest))
	require.Equal(t, unsigned, f.verdict(index), "the rule has no approvers")

	f.rule.Approvers = []string{"ann"}
	f.rule.Exceptions = []policy.Exception{{ID: string(configured.Digest), Until: time.Now().Add(day)}}
	f.reload()
	require.Empty(t, f.verdict(index))
	require.Empty(t, f.verdict(platform))
	require.Equal(t, unsigned, f.verdict(f.image()))

	stale := new(kv.StaleReads)
	stale.Use(&kv.NoQuorumError{Reachable: 1, Voters: 3})
	require.NotEmpty(t, f.Check(kv.WithStaleReads(t.Context(), stale), Pull{Repository: repository, Manifest: index}), "without a quorum")

	f.opt.Withheld = func(id string) bool { return id == approved.ID }
	require.Equal(t, unsigned, f.verdict(index))

	f.restart(imagestest.NewStore(t, unreadableExceptions{f.groups}, images.Options{}))
	require.Equal(t, "undecided: it could not be checked, because the storage failed or is busy", f.verdict(index))
	require.Empty(t, f.verdict(configured))
	_, err := f.ExceptionProblems(t.Context())
	require.Error(t, err)
}
