package main

import (
	"net/http"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/export"
	"github.com/elliptics-registry/elliptics-registry/internal/images/kinds"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
	"github.com/elliptics-registry/elliptics-registry/internal/s3/s3test"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// Nobody could remove these webhooks later, so every export would keep their secrets.
func TestWebhooksEndWithTheirTeam(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	receiver := newTeamReceiver(t)
	s := receiver.newSite(t, s3test.NewServer(t))
	s.startWithTeams()
	s.byURL(0, "team webhook add URL shop first --to "+receiver.URL+"/s3cr3t")
	s.byURL(0, "team webhook add URL shop second --to "+receiver.URL+"/s3cr3t")
	s.byURL(0, "team webhook add URL bank first --to "+receiver.URL+"/kept")
	s.post(http.StatusOK, "root", "teams/remove", `{"team": "shop"}`)

	dir := filepath.Join(s.Dir, "export")
	s.Run(0, "export "+dir)
	source, err := export.Open(t.Context(), dir)
	require.NoError(t, err)
	defer source.Close()
	var logins kinds.Logins
	require.NoError(t, statefile.Read(t.Context(), source, func(l statefile.Line) error {
		logins.Add(&l)
		return nil
	}))
	require.Len(t, logins.OfTeams, 1)
	require.Contains(t, logins.OfTeams[0].Name, "/kept")
}
