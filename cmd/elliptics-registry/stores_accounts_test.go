package main

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/cli/clitest"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// storeAccounts describes the accounts in an archived store.
type storeAccounts struct {
	Logins []struct {
		Name, Secret, Path string
		Status             int
	}
	Invitation, Invited string
	LastUse             time.Time `json:"last_use"` // of the account "dormant"
}

// requireAccounts checks the current and the ended logins of the running registry in dir, and uses
// up its invitation unless that has expired.
func requireAccounts(t *testing.T, dir, address string, want storeContents) {
	t.Helper()
	if want.Accounts == nil {
		return
	}
	client := storeClient(t, address)
	for _, login := range want.Accounts.Logins {
		require.Equal(t, login.Status, client.As(login.Name, login.Secret).Status(http.MethodGet, login.Path), login.Name)
	}
	if day := want.Accounts.LastUse; !day.IsZero() {
		page := storeAdmin(t, address).Expect(http.StatusOK, http.MethodGet, "/ui/people?filter=dormant", nil)
		people := registrytest.Decode[struct{ Users []struct{ Used time.Time } }](t, page.Text())
		require.Len(t, people.Users, 1)
		require.WithinDuration(t, day, people.Users[0].Used, 0)
	}

	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	stored, err := accounts.New(store.DB().Records()).Read(t.Context())
	require.NoError(t, err)
	invited := stored.Find(want.Accounts.Invited)
	require.NotNil(t, invited)
	require.WithinDuration(t, want.Archived.Add(accounts.InvitationLifetime), invited.InvitedUntil(), time.Hour)

	request := fmt.Appendf(nil, `{"code": %q, "password": "a new s3cr3t password"}`, want.Accounts.Invitation)
	status := client.Do(http.MethodPost, "/ui/invitation", request, "Content-Type", "application/json").StatusCode
	switch left := time.Until(invited.InvitedUntil()); {
	case left > 0:
		require.Equal(t, http.StatusOK, status)
	case left < -clitest.StoreTimeout:
		require.Equal(t, http.StatusForbidden, status)
	}
}

// storeIssuerUser is a user of an issuer, who had a token and a session at the time Active.
type storeIssuerUser struct {
	Name, Token string
	Active      time.Time
	Removed     bool
}

// A user of an issuer whom an earlier version has removed stays locked out. No registry runs,
// because it would drop the records of the sessions that have expired since.
func TestLeaverOfEarlierVersion(t *testing.T) {
	t.Parallel()
	dir, want := storeOf(t, "b70114d6")
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	archived := tokens.New(store.DB().Records(), tokens.Options{ReadOnly: true, Now: func() time.Time { return want.Archived }})
	require.Len(t, want.IssuerUsers, 2)
	for _, user := range want.IssuerUsers {
		session := access.Session{User: user.Name, ID: "1", Began: user.Active, Expires: user.Active.Add(access.SessionLifetime)}
		hasEnded, err := archived.SignedOut(t.Context(), session)
		require.NoError(t, err)
		require.Equal(t, user.Removed, hasEnded, user.Name)

		_, err = archived.Login(t.Context(), "", user.Token)
		if user.Removed {
			require.ErrorIs(t, err, access.ErrRefused)
		} else {
			require.NoError(t, err)
		}
	}
}

// A token that an earlier version has imported from another site works once its owner signs in.
func TestImportedLoginOfEarlierVersion(t *testing.T) {
	t.Parallel()
	dir, want := storeOf(t, "d3e2b8b0-logins")
	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	archived := tokens.New(store.DB().Records(), tokens.Options{Now: func() time.Time { return want.Archived }})
	user := want.IssuerUsers[0]
	_, err := archived.Login(t.Context(), "", user.Token)
	require.ErrorContains(t, err, "sign in again")

	listed, err := archived.List(t.Context())
	require.NoError(t, err)
	require.Len(t, listed, 1)
	_, err = archived.SignedIn(t.Context(), access.Identity{User: listed[0].For, Credential: listed[0].OwnerCredential})
	require.NoError(t, err)
	identity, err := tokens.New(store.DB().Records(), tokens.Options{Now: func() time.Time { return want.Archived }}).Login(t.Context(), "", user.Token)
	require.NoError(t, err)
	require.Equal(t, user.Name, identity.Name)
}

// storeSignIn is the token of a first sign-in. A second sign-in has changed its owner's groups.
type storeSignIn struct {
	Token, Gained, Lost string
	Groups              int
}

// The tokens of an earlier version have the groups of the last sign-in, also if those are stored
// compressed, and the trail shows the change.
func TestSignInsOfEarlierVersion(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	dir, want := storeOf(t, "1764a646-signins") //nolint:misspell // This is the archive's name.
	store, closeStore := openArchivedStore(t, dir)
	archived := tokens.New(store.DB().Records(), tokens.Options{ReadOnly: true, Now: func() time.Time { return want.Archived }})
	require.Len(t, want.SignIns, 2)
	for _, signIn := range want.SignIns {
		identity, err := archived.Login(t.Context(), "", signIn.Token)
		require.NoError(t, err)
		require.Len(t, identity.Groups, signIn.Groups)
		require.Contains(t, identity.Groups, signIn.Gained)
		require.NotContains(t, identity.Groups, signIn.Lost)
	}
	closeStore()

	address, stop := serveStore(t, dir)
	defer stop()
	require.Len(t, want.Trail, 3)
	requireTrail(t, address, want)
}
