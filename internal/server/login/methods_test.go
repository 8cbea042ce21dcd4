package login

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestTokenServerDoesNotReviveTokensOfAccounts(t *testing.T) {
	records, err := store.New(kvtest.NewMem(1), store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, records.Close()) })
	methods := Methods{external: func(*http.Request, []api.Access) (string, error) { return "", access.ErrRefused }}
	stored := methods.tokens(&config.Settings{Config: new(config.Config)}, records, nil, nil)
	login := func(credential string) error {
		_, secret, err := stored.Create(t.Context(), tokens.Token{For: policy.User{Name: "bob"}, OwnerCredential: credential})
		require.NoError(t, err)
		_, err = stored.Login(t.Context(), "", secret)
		return err
	}
	require.NoError(t, login(""), "a user of the token server")
	require.ErrorIs(t, login("account:0123456789abcdef"), access.ErrRefused)
}
