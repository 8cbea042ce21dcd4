package exceptions

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

var example = Exception{Rule: "our production", Repository: "prod/shop", Target: "CVE-2026-1234", Reason: `it's <b>"unreachable"</b>`, By: "company:Ann Lee"}

func current(t *testing.T, s *images.Store) []Exception {
	stored, err := Read(t.Context(), s)
	require.NoError(t, err)
	return stored.Current(s.Now())
}

func TestExceptionIsStoredWhole(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	longest := example
	longest.Reason = strings.Repeat("<", MaxReason)
	longest.Rule = strings.Repeat("r", maxRule)
	longest.By = strings.Repeat("é", maxBy/2)
	for _, want := range []Exception{example, longest} {
		got, err := Approve(t.Context(), s, want, MaxLifetime)
		require.NoError(t, err)
		require.Contains(t, current(t, s), got)
		require.WithinDuration(t, time.Now().Add(MaxLifetime), got.Until, time.Hour)
		got.ID, got.Approved, got.Until = "", time.Time{}, time.Time{}
		require.Equal(t, want, got)
	}
}

func TestInvalidExceptionsAreRefused(t *testing.T) {
	s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{})
	refuse := func(e Exception, lifetime time.Duration) {
		_, err := Approve(t.Context(), s, e, lifetime)
		require.ErrorIs(t, err, ErrInvalid, "%+v for %s", e, lifetime)
	}
	for _, text := range []string{"", " ", "a\nb", "\x1b[2J", "\u202egpj", "a\u2028b", "\xff", strings.Repeat("x", MaxReason+1)} {
		refuse(Exception{Repository: "a", Target: "CVE-1", Reason: text}, time.Hour)
		refuse(Exception{Repository: "a", Target: text, Reason: "x"}, time.Hour)
		refuse(Exception{Repository: text, Target: "CVE-1", Reason: "x"}, time.Hour)
	}
	refuse(Exception{Repository: "prod/*", Target: "CVE-1", Reason: "x"}, time.Hour)
	refuse(Exception{Rule: strings.Repeat("r", 5000), Repository: "a", Target: "CVE-1", Reason: "x"}, time.Hour)
	for _, lifetime := range []time.Duration{-time.Hour, 0, MaxLifetime + time.Second} {
		refuse(example, lifetime)
	}
	require.Empty(t, current(t, s))
}

func TestListsAreBounded(t *testing.T) {
	for list, limit := range map[string]int{db.ExceptionsList: MaxExceptions, db.WithdrawalsList: maxWithdrawals} {
		now := time.Now()
		s := imagestest.NewStore(t, imagestest.NewMemStore(1), images.Options{Now: func() time.Time { return now }})
		records := s.DB().Records()
		entries := make([]format.ListEntry, limit)
		for i := range entries {
			entries[i] = format.Add(fmt.Sprint(list, i), records.Now())
			entries[i].Size = uint64(now.Add(time.Hour).Unix())
		}
		slices.Reverse(entries)
		require.NoError(t, records.Append(t.Context(), list, entries...))
		_, err := Approve(t.Context(), s, example, time.Hour)
		require.ErrorIs(t, err, ErrFull, list)

		now = now.Add(keepExpired + 2*time.Hour)
		_, err = Approve(t.Context(), s, example, time.Hour)
		require.NoError(t, err, list)
		stored, err := Read(t.Context(), s)
		require.NoError(t, err)
		require.Equal(t, 1, stored.approvals.Len()+stored.withdrawals.Len(), "expired entries are removed")
	}
}

// Two registries approve and withdraw exceptions while groups miss writes, and while old entries
// are written again with new timestamps, as a restore may write them.
func TestWithdrawnExceptionNeverReturns(t *testing.T) {
	for seed := range uint64(10) {
		random, now := rand.New(rand.NewPCG(seed, 0)), time.Now()
		groups := imagestest.NewMemStore(1, 2, 3)
		open := func() *images.Store {
			return imagestest.NewStore(t, groups, images.Options{Now: func() time.Time { return now }})
		}
		registries := []*images.Store{open(), open()}
		var all []Exception
		want := make(map[string]Exception)
		for step := range 60 {
			s, down := registries[random.IntN(2)], 1+random.Uint32N(3)
			groups.Stop(down)
			switch n := random.IntN(4); {
			case n == 0 || len(all) == 0:
				e, err := Approve(t.Context(), s, example, time.Duration(1+random.IntN(100))*time.Hour)
				require.NoError(t, err)
				all = append(all, e)
				want[e.ID] = e
			case n == 1:
				e := all[random.IntN(len(all))]
				require.NoError(t, Withdraw(t.Context(), s, e.ID, e.Until))
				delete(want, e.ID)
			case n == 2:
				records := s.DB().Records()
				require.NoError(t, records.Append(t.Context(), db.ExceptionsList, all[random.IntN(len(all))].encode(records.Now())))
			default:
				now = now.Add(10 * time.Hour)
				maps.DeleteFunc(want, func(_ string, e Exception) bool { return !e.Until.After(now) })
			}
			groups.Start(down)
			down = 1 + random.Uint32N(3)
			groups.Stop(down)
			for _, s := range registries {
				var got []string
				for _, e := range current(t, s) {
					got = append(got, e.ID)
				}
				require.Equal(t, slices.Sorted(maps.Keys(want)), got, "seed %d, step %d", seed, step)
			}
			groups.Start(down)
		}
	}
}
