package main

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// storeTeams describes what the teams in an archived store permit.
type storeTeams struct {
	Members []struct {
		Name, Secret, Repository string
		MayPull                  bool `json:"may_pull"`
		MayPush                  bool `json:"may_push"`
	}
	Robots []struct {
		Secret, For string
		Expires     time.Time
		Valid       bool
	}
}

// requireTeams checks the members and robots of the running registry in dir. It also checks the
// robots' tokens as of the time of the archive, because they expire.
func requireTeams(t *testing.T, dir, address string, want storeContents) {
	t.Helper()
	if want.Teams == nil {
		return
	}
	for _, member := range want.Teams.Members {
		client := storeClient(t, address).As(member.Name, member.Secret)
		path := "/v2/" + member.Repository
		require.Equal(t, member.MayPull, client.Status(http.MethodGet, path+"/tags/list") == http.StatusOK, member)
		require.Equal(t, member.MayPush, client.Status(http.MethodPost, path+"/blobs/uploads/") == http.StatusAccepted, member)
	}

	store, closeStore := openArchivedStore(t, dir)
	defer closeStore()
	archived := tokens.New(store.DB().Records(), tokens.Options{
		ReadOnly: true,
		Now:      func() time.Time { return want.Archived },
		Rules:    func() *policy.Access { return &policy.Access{TeamPrefix: "teams"} },
	})
	for _, token := range want.Teams.Robots {
		status := storeClient(t, address).As("robot", token.Secret).Status(http.MethodGet, "/v2/teams/payments/app/tags/list")
		identity, err := archived.Login(t.Context(), "", token.Secret)
		if !token.Valid {
			require.ErrorIs(t, err, access.ErrRefused)
			require.Equal(t, http.StatusUnauthorized, status)
			continue
		}
		require.NoError(t, err)
		require.Equal(t, token.For, identity.Name)
		require.WithinDuration(t, token.Expires, identity.Expires, time.Second)
		if time.Until(token.Expires) > 0 {
			require.Equal(t, http.StatusOK, status)
		}
	}
}
