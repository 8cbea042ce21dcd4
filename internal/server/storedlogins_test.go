package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
)

func TestDroppedLoginsAreReportedOnGroups(t *testing.T) {
	t.Parallel()
	groups := onCluster(ellipticstest.Start(t, 1))
	reportsDroppedLogins := func(sections string) bool {
		r := run(t, configFile{elliptics: groups, more: sections}.load(t))
		return hasCode(r.statusFor("alice").Status(t).Problems, "config-section-dropped")
	}
	logins := "auth: {htpasswd: {realm: r, path: " + passwords(t, "alice") + "}}\n"
	require.False(t, reportsDroppedLogins(""))
	require.False(t, reportsDroppedLogins(logins))
	require.True(t, reportsDroppedLogins(""))
	require.False(t, reportsDroppedLogins(logins))
}
