package tokens

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/htpasswd"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/filetest"
)

const password = "long s3cr3t"

func TestMain(m *testing.M) {
	htpasswd.LowerCostInTests()
	m.Run()
}

// team is a registry whose file has alice, and whose accounts another machine manages.
type team struct {
	t      *testing.T
	groups *kvtest.Mem
	rules  *policy.Access
	users  *access.Users
	tokens *Store
	other  *accounts.Store
}

func newTeam(t *testing.T) *team {
	w := &team{t: t, groups: kvtest.NewMem(1), rules: &policy.Access{Accounts: new(policy.Accounts)}}
	open := func() *store.Records {
		records, err := store.New(w.groups, store.Options{})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, records.Close()) })
		return records
	}
	line, err := htpasswd.Line("alice", password)
	require.NoError(t, err)
	file, err := access.NewPasswords(filetest.Temp(t, "htpasswd", string(line)), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	w.users = &access.Users{File: file, Accounts: accounts.New(open()), Rules: func() *policy.Access { return w.rules }}
	isNotInFile := func(user string, _ time.Time) bool { return user != "alice" }
	w.tokens = New(open(), Options{Check: w.users.Check, Removed: isNotInFile, Users: w.users})
	w.other = accounts.New(open())
	return w
}

// enroll gives bob an account and a token.
func (w *team) enroll(reset bool) (bob access.Identity, token string) {
	ctx := w.t.Context()
	_, code, err := w.other.Invite(ctx, "bob", "root", nil, reset)
	require.NoError(w.t, err)
	_, err = w.other.Accept(ctx, code, password)
	require.NoError(w.t, err)
	bob, err = w.users.Login(ctx, "bob", password)
	require.NoError(w.t, err)
	_, token, err = w.tokens.Create(ctx, Token{For: bob.User, OwnerCredential: bob.Credential})
	require.NoError(w.t, err)
	require.NoError(w.t, w.useLater(token))
	return bob, token
}

// useLater logs in after the time within which a change must reach every machine.
func (w *team) useLater(token string) error {
	time.Sleep(10 * time.Second)
	_, err := w.tokens.Login(w.t.Context(), "", token)
	return err
}

func TestChangesOfAnAccountEndItsTokensEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTeam(t)
		bob, token := w.enroll(false)
		require.NoError(t, w.other.ChangePassword(t.Context(), "bob", bob.Credential, password))
		require.ErrorIs(t, w.useLater(token), access.ErrRefused)
		require.ErrorIs(t, w.users.Check(t.Context(), bob), access.ErrRefused, "a session")

		_, beforeReset := w.enroll(true)
		_, token = w.enroll(true)
		require.ErrorIs(t, w.useLater(beforeReset), access.ErrRefused)

		require.NoError(t, w.other.Remove(t.Context(), "bob"))
		require.ErrorIs(t, w.useLater(token), access.ErrRefused)
		w.enroll(false)
		require.ErrorIs(t, w.useLater(token), access.ErrRefused, "a later account")
	})
}

func TestTokenWithoutCredentialNeverBelongsToAnAccount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTeam(t)
		bob, _ := w.enroll(false)
		_, token, err := w.tokens.Create(t.Context(), Token{For: bob.User})
		require.NoError(t, err)
		require.ErrorIs(t, w.useLater(token), access.ErrRefused)
		// Older versions have only the file.
		require.ErrorIs(t, w.users.File.Check(t.Context(), bob), access.ErrUnknown)
	})
}

func TestTurningAccountsOffRevokesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTeam(t)
		_, token := w.enroll(false)
		w.rules.Accounts = nil
		_, err := w.users.Login(t.Context(), "bob", password)
		require.ErrorIs(t, err, access.ErrUnknown)
		require.ErrorIs(t, w.useLater(token), access.ErrRefused)
		require.NoError(t, w.tokens.removeExpired(t.Context()))
		w.rules.Accounts = new(policy.Accounts)
		require.NoError(t, w.useLater(token))
	})
}

func TestUnreadableAccountIsNotRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTeam(t)
		_, token := w.enroll(false)
		w.groups.SetFaults(func(_ uint32, _, key string) (before, after error) {
			if key == "accounts:" {
				before = kvtest.ErrDown
			}
			return before, nil
		}, nil)
		require.ErrorIs(t, w.useLater(token), kvtest.ErrDown)
		_, err := w.users.Login(t.Context(), "bob", password)
		require.ErrorIs(t, err, kvtest.ErrDown)
		_, err = w.users.Login(t.Context(), "alice", password)
		require.NoError(t, err)
		require.NoError(t, w.tokens.removeExpired(t.Context()))
		w.groups.SetFaults(nil, nil)
		require.NoError(t, w.useLater(token))
	})
}

func TestFollowersGetNothingOfAccounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTeam(t)
		w.enroll(false)
		document, err := w.tokens.ExportRobots(t.Context())
		require.NoError(t, err)
		require.JSONEq(t, `{"tokens": [], "revoked": {}}`, string(document))
	})
}
