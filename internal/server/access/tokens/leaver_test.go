package tokens

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func sessionAt(user string, start time.Time) access.Session {
	return access.Session{User: user, ID: fmt.Sprint(start), Began: start, Expires: start.Add(access.SessionLifetime)}
}

func isSignedOut(t *testing.T, s *Store, session access.Session) bool {
	t.Helper()
	ended, err := s.SignedOut(t.Context(), session)
	require.NoError(t, err)
	return ended
}

func TestLockOutEndsSessionsAndTokensEverywhere(t *testing.T) {
	ctx := t.Context()
	list, clock := registries(t, kvtest.NewMem(1, 2, 3), 2, Options{})
	here, there := list[0], list[1]
	sam := access.Identity{User: policy.User{Name: "company:sam"}, Credential: access.PersonOf("company", "1")}
	signIn(t, here, sam)
	_, personal, err := here.Create(ctx, Token{For: sam.User, OwnerCredential: sam.Credential, SignIn: true})
	require.NoError(t, err)
	_, exchanged, err := here.Create(ctx, Token{For: sam.User, Expires: began.Add(time.Hour)})
	require.NoError(t, err)
	_, ofOther, err := here.Create(ctx, Token{For: policy.User{Name: "company:samuel"}})
	require.NoError(t, err)
	var backup []string
	require.NoError(t, here.Save(ctx, func(stored []byte) error {
		backup = append(backup, string(stored))
		return nil
	}))
	require.False(t, isSignedOut(t, there, sessionAt(sam.Name, began)))

	require.NoError(t, here.LockOut(ctx, sam.Name))
	clock.advance(cacheLifetime)
	require.True(t, isSignedOut(t, there, sessionAt(sam.Name, began)))
	require.False(t, isSignedOut(t, there, sessionAt("company:samuel", began)))
	require.False(t, isSignedOut(t, there, sessionAt(sam.Name, clock.now())), "the issuer decides about later sign-ins")

	signIn(t, there, sam)
	for _, stored := range backup {
		_, err := there.Restore(ctx, []byte(stored))
		require.NoError(t, err)
	}
	for _, secret := range []string{personal, exchanged} {
		_, err = there.Login(ctx, "", secret)
		require.ErrorIs(t, err, access.ErrRefused, "neither a sign-in nor a restore revives a token")
	}
	_, err = there.Login(ctx, "", ofOther)
	require.NoError(t, err)
}

// A disk that was rolled back gets only the revocations from the backup.
func TestLockOutSurvivesARollback(t *testing.T) {
	list, _ := registries(t, kvtest.NewMem(1), 1, Options{})
	s, session := list[0], sessionAt("company:sam", began)
	isWithheld := true
	s.Withhold(func(id string) bool { return isWithheld && id == LockOutID(session.User) })
	require.True(t, isSignedOut(t, s, session))
	isWithheld = false
	require.False(t, isSignedOut(t, s, session))

	require.NoError(t, s.LockOut(t.Context(), session.User))
	require.NoError(t, s.records.Save(t.Context(), signOutPrefix+session.User, []byte("{}")))
	require.True(t, isSignedOut(t, s, session))
}

func TestSignOutsNeverMoveTheCutoffBack(t *testing.T) {
	cutoff := began.Add(access.SessionLifetime)
	ended := storedSignOuts{Sessions: make(map[string]time.Time), Until: cutoff}
	for i := range maxSignOuts + 1 {
		ended.add(sessionAt("company:sam", began.Add(-time.Duration(i)*time.Second)), began)
	}
	require.Equal(t, cutoff, ended.Until)
}
