package store

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// openProcess opens a store with nothing in memory, once all background work has ended.
func openProcess(t *testing.T, groups kv.Store) *Records {
	synctest.Wait()
	s, err := New(groups, Options{})
	require.NoError(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func findingsOf(t *testing.T, s *Records) (found []subject) {
	t.Helper()
	synctest.Wait()
	findings, err := s.Findings(t.Context())
	require.NoError(t, err)
	for _, d := range findings {
		found = append(found, subject{d.Kind, d.Name})
	}
	return found
}

func TestFindingsLastUntilTheRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, groups := t.Context(), kvtest.NewMem(1)
		s := openProcess(t, groups)
		require.NoError(t, s.Save(ctx, "tag:a:1", []byte("x")))
		require.NoError(t, s.Append(ctx, "tags:a", format.Add("1", s.Now())))
		groups.Damage(1, "tag")
		groups.SetFaults(func(_ uint32, op, _ string) (before, after error) {
			if op != "read" {
				return kv.ErrReadOnly, nil
			}
			return nil, nil
		}, nil)
		s.Read(ctx, "tag:a:1")
		s.List(ctx, "tags:a")
		want := []subject{{DamagedRecord, "tag:a:1"}, {DamagedList, "tags:a"}}
		require.Equal(t, want, findingsOf(t, s), "although they cannot be stored")
		require.Empty(t, findingsOf(t, openProcess(t, groups)))

		groups.SetFaults(nil, nil)
		require.Equal(t, want, findingsOf(t, s))
		other := openProcess(t, groups)
		require.Equal(t, want, findingsOf(t, other))

		require.NoError(t, other.Forget(ctx, Damage{Kind: DamagedList, Name: "tags:a"}))
		require.Equal(t, want[:1], findingsOf(t, s))
		require.NoError(t, other.Save(ctx, "tag:a:1", []byte("x")))
		require.Empty(t, findingsOf(t, s))
	})
}

func TestIntactQuorumIsNoFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for damaged := range uint32(3) {
			groups := kvtest.NewMem(1, 2, 3)
			s := openProcess(t, groups)
			require.NoError(t, s.Save(t.Context(), "tag:a:1", []byte("x")))
			groups.Damage(damaged+1, "tag")
			value, err := s.Load(t.Context(), "tag:a:1")
			require.NoError(t, err)
			require.Equal(t, "x", string(value))
			require.Empty(t, findingsOf(t, s))
		}
	})
}

func TestFindingsOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		for _, process := range []string{"first", "second"} {
			s := openProcess(t, groups)
			for i := range maxFindings/2 + 10 {
				_, err := s.groups.SetState(t.Context(), &format.Record{Name: fmt.Sprint(process, i), Timestamp: s.Now()}, format.StateQuarantined)
				require.NoError(t, err)
			}
		}
		found := findingsOf(t, openProcess(t, groups))
		require.Len(t, found, maxFindings+1)
		require.Contains(t, found, overflow)
	})
}
