package accounts

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

const first, second = "first s3cr3t", "second s3cr3t"

func TestMain(m *testing.M) {
	htpasswd.LowerCostInTests()
	m.Run()
}

// machine is a registry's Store, with helpers for the account bob.
type machine struct {
	*Store
	t *testing.T
}

func newMachine(t *testing.T, groups *kvtest.Mem, skew time.Duration) machine {
	records, err := store.New(groups, store.Options{Now: func() time.Time { return time.Now().Add(skew) }})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	return machine{New(records), t}
}

func (m machine) invite(reset bool, groups ...string) string {
	_, code, err := m.Invite(m.t.Context(), "bob", "root", groups, reset)
	require.NoError(m.t, err)
	return code
}

func (m machine) accept(code, password string) error {
	_, err := m.Accept(m.t.Context(), code, password)
	return err
}

func (m machine) bob() *Account {
	current, err := m.Read(m.t.Context())
	require.NoError(m.t, err)
	return current.Find("bob")
}

func (m machine) accepts(password string) bool {
	return bcrypt.CompareHashAndPassword(m.bob().PasswordHash(), []byte(password)) == nil
}

func (m machine) save() (stored []byte) {
	require.NoError(m.t, m.Save(m.t.Context(), func(b []byte) error { stored = b; return nil }))
	return stored
}

func TestInvitationWorksOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		groups := kvtest.NewMem(1)
		m := newMachine(t, groups, 0)
		expired := m.invite(false, "developers")
		time.Sleep(InvitationLifetime)
		require.ErrorIs(t, m.accept(expired, first), ErrInvitation)
		_, _, err := m.Invite(t.Context(), "bob", "root", nil, false)
		require.ErrorIs(t, err, ErrExists)

		replaced := m.invite(true)
		code := m.invite(true)
		for _, wrong := range []string{"", code[1:], hashOf(code), replaced} {
			require.ErrorIs(t, m.accept(wrong, first), ErrInvitation)
		}
		for _, bad := range []string{"s3cr3t", first + " ", "two\ns3cr3t", strings.Repeat(first, 7)} {
			require.ErrorAs(t, m.accept(code, bad), new(InvalidError))
		}
		require.NoError(t, m.accept(code, first))
		require.ErrorIs(t, m.accept(code, second), ErrInvitation)
		require.True(t, m.accepts(first))
		require.Equal(t, []string{"developers"}, m.bob().Groups())

		stored := fmt.Sprint(groups.Snapshot(1, ""))
		require.Contains(t, stored, hashOf(code))
		require.NotContains(t, stored, code)
		require.NotContains(t, stored, first)
	})
}

// Machines with skewed clocks race on slow groups.
func TestConcurrentChanges(t *testing.T) {
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			groups := kvtest.NewMem(1, 2, 3)
			admin, user := newMachine(t, groups, 0), newMachine(t, groups, time.Second)
			var mu sync.Mutex
			random := rand.New(rand.NewPCG(seed, 0))
			delay := func() time.Duration {
				mu.Lock()
				defer mu.Unlock()
				return time.Duration(random.IntN(1000)) * time.Microsecond
			}
			groups.SetFaults(nil, delay)
			race := func(steps ...func()) {
				var all sync.WaitGroup
				for _, step := range steps {
					pause := 5 * delay()
					all.Go(func() { time.Sleep(pause); step() })
				}
				all.Wait()
			}

			code := admin.invite(false)
			race(func() { _ = admin.accept(code, first) }, func() { _ = user.accept(code, second) })
			require.NotEqual(t, admin.accepts(first), user.accepts(second), "exactly one password works")

			credential := user.bob().Credential()
			race(func() { _ = user.ChangePassword(t.Context(), "bob", credential, first) }, func() { code = admin.invite(true) })
			require.Nil(t, user.bob().PasswordHash(), "a reset wins")

			race(
				func() { _ = user.accept(code, first) },
				func() { _ = user.SetGroups(t.Context(), "bob", []string{"developers"}) },
				func() { _ = admin.Remove(t.Context(), "bob") },
			)
			require.Nil(t, user.bob(), "a removal wins")
			admin.invite(false)
			require.Len(t, user.bob().entries(), 1, "a later account inherits nothing")
		})
	}
}

func TestOldBackupsReviveNothing(t *testing.T) {
	m := newMachine(t, kvtest.NewMem(1), 0)
	code := m.invite(false, "admins")
	var backups [][]byte
	for _, change := range []func() error{
		func() error { return m.accept(code, first) },
		func() error { return m.ChangePassword(t.Context(), "bob", m.bob().Credential(), second) },
		func() error { return m.SetGroups(t.Context(), "bob", []string{"developers"}) },
		func() error { m.invite(true); return nil },
		func() error { return m.Remove(t.Context(), "bob") },
	} {
		empty := newMachine(t, kvtest.NewMem(1), 0)
		_, err := empty.Restore(t.Context(), m.save())
		require.NoError(t, err)
		require.Equal(t, m.bob(), empty.bob())

		backups = append(backups, m.save())
		require.NoError(t, change())
		want := m.bob()
		for _, old := range backups {
			_, err := m.Restore(t.Context(), old)
			require.NoError(t, err)
			require.Equal(t, want, m.bob())
		}
	}
}

// Every later version must read this line, and derive the same IDs.
func TestSavedForm(t *testing.T) {
	const line = `{"version":2,"account":"bob","entries":[` +
		`{"kind":"invitation","id":"0123456789abcdef","account":"0123456789abcdef","created":"2027-01-01T00:00:00Z"},` +
		`{"kind":"password","id":"5d2a91aff8af74fb","account":"0123456789abcdef","created":"2027-01-02T00:00:00Z",` +
		`"hash":"$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm","number":1},` +
		`{"kind":"membership","id":"fedcba9876543210","account":"0123456789abcdef","created":"2027-01-01T00:00:00Z","group":"developers"}]}`
	m := newMachine(t, kvtest.NewMem(1), 0)
	_, err := m.Restore(t.Context(), []byte(line))
	require.NoError(t, err)
	require.True(t, m.accepts("alice"))
	require.Equal(t, "account:0c92958e57753bbe", m.bob().Credential())
	require.Equal(t, m.bob().password.ID, passwordID("0123456789abcdef", 1))
	require.JSONEq(t, line, string(m.save()))

	_, err = m.Restore(t.Context(), []byte(strings.Replace(line, "bob", "robot:ci", 1)))
	require.ErrorAs(t, err, new(InvalidError))
}

func TestFindCode(t *testing.T) {
	const code = "H7RBU6YTNWACKEJSF4B6623DQ2"
	const link = "https://abcdefghijklmnopqrstuvwxyz.example.com/ui/invitation#" + code
	for _, pasted := range []string{
		code, link + ".", "<" + link + ">", "“" + link + "”\n", "_" + code + "_", strings.ToLower(link),
		code[:9] + "\u200b" + code[9:], strings.Replace(link, "#", "%23", 1),
	} {
		require.Equal(t, code, FindCode(pasted), pasted)
	}
	for _, pasted := range []string{"", code[1:], code + "A"} {
		require.Empty(t, FindCode(pasted), pasted)
	}
}
