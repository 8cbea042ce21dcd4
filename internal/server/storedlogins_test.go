package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDroppedLoginsAreReportedOnGroups(t *testing.T) {
	t.Parallel()
	groups := oneGroup(t)
	reportsDroppedLogins := func(sections string) bool {
		r := configFile{elliptics: groups, more: sections}.start(t)
		return hasCode(r.statusFor("alice").Status(t).Problems, "config-section-dropped")
	}
	logins := loginsOf(t, "alice")
	require.False(t, reportsDroppedLogins(""))
	require.False(t, reportsDroppedLogins(logins))
	require.True(t, reportsDroppedLogins(""))
	require.False(t, reportsDroppedLogins(logins))
}
