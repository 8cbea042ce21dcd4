package access

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
)

var ownUpload = []api.Access{{Type: "repository", Name: "shop/app", Action: "push", OwnUpload: true}}

func TestExpiredTokenContinuesItsUpload(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*testing.T, *fixture)
		want  int
	}{
		"23 hours":      {func(*testing.T, *fixture) { time.Sleep(22 * time.Hour) }, http.StatusOK},
		"a day":         {func(*testing.T, *fixture) { time.Sleep(23 * time.Hour) }, http.StatusUnauthorized},
		"changed rules": {func(t *testing.T, f *fixture) { require.NoError(t, f.SetRules(&policy.Access{})) }, http.StatusForbidden},
		"new password":  {func(t *testing.T, f *fixture) { f.passwords.write(t, "alice:"+hashed(t, "x")+"\n") }, http.StatusUnauthorized},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, nil)
			token := f.token(t, "alice:ecila", "repository:shop/app:pull,push")
			time.Sleep(time.Hour)
			status, _ := f.status(token, of("shop/app", "push"))
			require.Equal(t, http.StatusUnauthorized, status, "any other request")

			c.event(t, f)
			status, _ = f.status(token, ownUpload)
			require.Equal(t, c.want, status, name)
		})
	}
}

func TestUploadEndsWithItsLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(o *Options) { o.Sources = []Source{expiring{}} })
		token := f.token(t, "bob:x", "repository:shop/app:pull,push")
		time.Sleep(time.Minute)
		status, challenge := f.status(token, ownUpload)
		require.Equal(t, http.StatusUnauthorized, status)
		require.Contains(t, challenge, "invalid_token", "the client must request a new token")
	})
}
