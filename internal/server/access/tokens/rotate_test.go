package tokens

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestReplacementHasTheSameRights(t *testing.T) {
	list, clock := registries(t, kvtest.NewMem(1), 1, Options{ReadOnly: true, Check: func(_ context.Context, id access.Identity) error {
		if id.Credential == "password:old" {
			return access.ErrRefused
		}
		return nil
	}})
	replace := func(old Token) (Request, error) {
		old, _, err := list[0].Create(t.Context(), old)
		require.NoError(t, err)
		clock.advance(2 * time.Hour)
		return list[0].Replacement(t.Context(), old.ID)
	}
	limits := &access.Limits{Repositories: []string{"team/**"}, Actions: []policy.Action{policy.Push}}
	old := Token{Name: "ci", For: robot("ci"), Creator: Manager, Limits: limits, Expires: began.Add(time.Hour)}
	request, err := replace(old)
	require.NoError(t, err)
	next, err := request.Token(nil, clock.now())
	require.NoError(t, err)
	old.Expires = began.Add(3 * time.Hour)
	require.Equal(t, old, next)

	_, err = replace(Token{For: policy.User{Name: "company:ann"}, SignIn: true})
	require.ErrorIs(t, err, ErrInvalid)
	_, err = replace(Token{For: policy.User{Name: "bob"}, OwnerCredential: "password:old"})
	require.ErrorIs(t, err, ErrInvalid)
	_, err = list[0].Replacement(t.Context(), "0123456789abcdef")
	require.ErrorIs(t, err, ErrTokenUnknown)
	require.ErrorContains(t, err, `"token create"`)
}
