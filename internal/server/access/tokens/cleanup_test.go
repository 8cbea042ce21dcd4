package tokens

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

// A backup has no sign-ins, so each restored token of single sign-on seems to have expired when it
// was created.
func TestRestoredTokenWaitsForItsOwner(t *testing.T) {
	const day = 24 * time.Hour
	sam := access.Identity{User: policy.User{Name: "company:sam"}, Credential: access.PersonOf("company", "1")}
	for name, c := range map[string]struct {
		expires time.Time
		absence time.Duration // from the recovery to the owner's next sign-in
		isKept  bool
	}{
		"the next morning":       {absence: 12 * time.Hour, isKept: true},
		"after a vacation":       {absence: 29 * day, isKept: true},
		"too late":               {absence: 31 * day},
		"after its fixed expiry": {expires: began.Add(11 * day), absence: 9 * day},
	} {
		t.Run(name, func(t *testing.T) {
			ctx := t.Context()
			lost, _ := registries(t, kvtest.NewMem(1), 1, Options{})
			signIn(t, lost[0], sam)
			_, secret, err := lost[0].Create(ctx, Token{For: sam.User, OwnerCredential: sam.Credential, SignIn: true, Expires: c.expires})
			require.NoError(t, err)

			list, clock := registries(t, kvtest.NewMem(1), 1, Options{})
			recovered := list[0]
			clock.advance(10 * day)
			require.NoError(t, lost[0].Save(ctx, func(stored []byte) error {
				_, err := recovered.Restore(ctx, stored)
				return err
			}))
			clock.advance(c.absence)
			require.NoError(t, recovered.removeExpired(ctx))
			_, err = recovered.Login(ctx, "", secret)
			require.ErrorIs(t, err, access.ErrRefused)
			listed, err := recovered.List(ctx)
			require.NoError(t, err)

			signIn(t, recovered, sam)
			clock.advance(cacheLifetime)
			_, err = recovered.Login(ctx, "", secret)
			require.Equal(t, c.isKept, err == nil, "the login: %v", err)
			require.Equal(t, c.isKept, len(listed) == 1, "a token that can work again is listed, so that it can be revoked")
		})
	}
}
