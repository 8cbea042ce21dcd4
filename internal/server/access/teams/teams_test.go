package teams

import (
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/revocable"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// machine is a registry's Store, with helpers.
type machine struct {
	*Store
	t testing.TB
}

func newMachine(t testing.TB, groups *kvtest.Mem, skew time.Duration) machine {
	records, err := store.New(groups, store.Options{Now: func() time.Time { return time.Now().Add(skew) }})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	return machine{New(records), t}
}

func (m machine) current() *Snapshot {
	current, err := m.Read(m.t.Context())
	require.NoError(m.t, err)
	return current
}

func (m machine) shop() *Team { return m.current().Find("shop") }

func (m machine) create(name string) *Team {
	t, err := m.Create(m.t.Context(), "teams/"+name)
	require.NoError(m.t, err)
	return t
}

// set removes the member if the role is "".
func (m machine) set(t *Team, member string, role policy.Role) {
	if role != "" {
		require.NoError(m.t, m.SetRole(m.t.Context(), t, policy.User{Name: member}, role))
	} else if t.Members[member].Role != "" {
		require.NoError(m.t, m.RemoveMember(m.t.Context(), t, member))
	}
}

func (m machine) save() (last []byte) {
	require.NoError(m.t, m.Save(m.t.Context(), func(b []byte) error { last = b; return nil }))
	return last
}

func (m machine) restore(line []byte) error {
	_, err := m.Restore(m.t.Context(), line)
	return err
}

// Two machines with skewed clocks change a role from the same state, and old backups are restored.
func TestRemovalsAndDemotionsWin(t *testing.T) {
	roles := append([]policy.Role{""}, policy.Roles...)
	for seed := range uint64(5) {
		random := rand.New(rand.NewPCG(seed, 0))
		groups := kvtest.NewMem(1, 2, 3)
		a, b := newMachine(t, groups, 0), newMachine(t, groups, time.Second)
		a.create("shop")
		var backups [][]byte
		rank := 0
		for range 40 {
			backups = append(backups, a.save())
			first, second := random.IntN(len(roles)), random.IntN(len(roles))
			seen := a.shop()
			a.set(seen, "bob", roles[first])
			b.set(seen, "bob", roles[second])
			if min(first, second) < rank {
				rank = min(first, second)
			} else {
				rank = max(first, second)
			}
			require.NoError(t, b.restore(backups[random.IntN(len(backups))]))
			require.Equal(t, roles[rank], a.shop().Members["bob"].Role, "seed %d", seed)
			a, b = b, a
		}
	}
}

func TestLaterTeamsAndRobotsInheritNothing(t *testing.T) {
	const robot = "robot:ci@shop"
	m := newMachine(t, kvtest.NewMem(1), 0)
	base := m.create("base")
	require.ErrorAs(t, m.SetRole(t.Context(), base, policy.User{Name: robot}, policy.Reader), new(InvalidError))
	m.set(m.create("shop"), robot, policy.Lead)
	m.set(base, robot, policy.Reader)
	first := m.current().Robot(robot)
	m.set(m.shop(), robot, policy.Reader)
	require.Equal(t, first, m.current().Robot(robot), "a demotion keeps the tokens")
	require.Contains(t, m.current().Find("base").Members, robot)

	m.set(m.shop(), robot, "")
	m.set(m.shop(), robot, policy.Reader)
	require.NotEqual(t, first, m.current().Robot(robot))
	require.Empty(t, m.current().Find("base").Members)

	old, backup := m.shop(), m.save()
	_, err := m.Create(t.Context(), "other/shop")
	require.ErrorIs(t, err, ErrExists)
	require.NoError(t, m.Remove(t.Context(), old))
	m.create("shop")
	m.set(old, "late", policy.Lead)
	require.NoError(t, m.restore(backup))
	require.Empty(t, m.shop().Members)
}

func TestOtherMachinesNoticeWithinSeconds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		a, b := newMachine(t, groups, 0), newMachine(t, groups, 0)
		members := func(m machine) int { return len(m.Lookup(t.Context()).Teams()["shop"].Members) }
		a.set(a.create("shop"), "bob", policy.Reader)
		require.Equal(t, 1, members(b))
		a.set(a.shop(), "bob", "")
		require.Zero(t, members(a))
		require.Equal(t, 1, members(b), "a request reads nothing")
		time.Sleep(cacheLifetime)
		require.Zero(t, members(b))
		require.Same(t, b.current(), b.current(), "unchanged teams are not decoded again")
	})
}

// Every later version must read this line.
func TestSavedForm(t *testing.T) {
	const line = `{"version":4,"entries":[{"id":"0000000000000001","created":"2027-01-01T00:00:00Z","namespace":"teams/shop"},` +
		`{"id":"0000000000000002","parent":"0000000000000001","created":"2027-01-02T00:00:00Z","member":"bob","role":"reader","account":"a"},` +
		`{"id":"0000000000000003","parent":"0000000000000001","created":"2027-01-03T00:00:00Z","member":"robot:ci@shop","role":"reader","robot":"b"},` +
		`{"id":"0000000000000004","parent":"0000000000000002","created":"2027-01-04T00:00:00Z","member":"bob","role":"developer","account":"a"}]}`
	m := newMachine(t, kvtest.NewMem(1), 0)
	require.True(t, IsSaved([]byte(line)))
	taken := m.create("shop")
	require.ErrorIs(t, m.restore([]byte(line)), statefile.ErrNameTaken)
	require.NoError(t, m.Remove(t.Context(), taken))

	require.NoError(t, m.restore([]byte(line)))
	require.Equal(t, policy.Member{Role: policy.Developer, Account: "a"}, m.shop().Members["bob"])
	require.Equal(t, RobotID{"0000000000000001", "b"}, m.current().Robot("robot:ci@shop"))
	require.JSONEq(t, line, string(m.save()))
	for _, bad := range []string{`{"version":4}`, line[:100], strings.Replace(line, "bob", "anonymous", 1), strings.Replace(line, "teams/shop", "", 1)} {
		require.ErrorAs(t, m.restore([]byte(bad)), new(InvalidError))
	}
}

// BenchmarkTeams measures a request's decision, and the refresh that is due every five seconds.
func BenchmarkTeams(b *testing.B) {
	rules := &policy.Access{TeamPrefix: "teams"}
	for _, n := range []int{1, 1000} {
		m := newMachine(b, kvtest.NewMem(1), 0)
		for i := range n {
			tree := []entry{{ID: revocable.NewID(), Namespace: fmt.Sprint("teams/t", i)}}
			for j := range 10 {
				tree = append(tree, entry{ID: revocable.NewID(), Parent: tree[0].ID, Member: fmt.Sprint("user", j), Role: policy.Reader})
			}
			require.NoError(b, m.add(b.Context(), tree))
		}
		m.current()
		b.Run(fmt.Sprint("decide/", n), func(b *testing.B) {
			for b.Loop() {
				if _, ok := rules.Allows(policy.User{Name: "user0", TeamSource: m.Lookup(b.Context())}, "teams/t0/app", policy.Pull); !ok {
					b.Fatal("denied")
				}
			}
		})
		b.Run(fmt.Sprint("refresh/", n), func(b *testing.B) {
			for b.Loop() {
				m.current()
			}
		})
	}
}

func TestOversizedTeamFitsIntoAnExport(t *testing.T) {
	longtest.Skip(t)
	const maxLine = 1 << 20 // as in package statefile
	source := newMachine(t, kvtest.NewMem(1, 2, 3), 0)
	empty := source.create("shop")
	for i := range 2 * MaxMembers { // Concurrent requests all see the empty team.
		source.set(empty, fmt.Sprint("company:", strings.Repeat("&", 55), i), policy.Lead)
	}
	lines, err := source.current().saved()
	require.NoError(t, err)
	target := newMachine(t, kvtest.NewMem(1, 2, 3), 0)
	for _, line := range slices.Backward(lines) {
		require.Less(t, len(line), maxLine)
		require.NoError(t, target.restore(line))
	}
	require.Equal(t, source.shop().Members, target.shop().Members)
}

func TestRestoreSkipsATakenNameInAnyNamespace(t *testing.T) {
	namespaces := []string{"shop", "teams/shop", "legacy/workshop", "workshop"}
	for _, saved := range namespaces {
		source := newMachine(t, kvtest.NewMem(1), 0)
		_, err := source.Create(t.Context(), saved)
		require.NoError(t, err)
		for _, existing := range namespaces {
			target := newMachine(t, kvtest.NewMem(1), 0)
			_, err := target.Create(t.Context(), existing)
			require.NoError(t, err)
			err = target.restore(source.save())
			if path.Base(saved) == path.Base(existing) {
				require.ErrorIs(t, err, statefile.ErrNameTaken, "%s beside %s", saved, existing)
			} else {
				require.NoError(t, err)
				require.Equal(t, saved, target.current().Find(path.Base(saved)).Namespace)
			}
		}
	}
}
