package cluster

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// If a user was removed on one machine, the majority has the outdated password file.
func TestAdviceNamesTheNewestPasswordFile(t *testing.T) {
	member := func(name, users string, changed int64) State {
		return State{Name: name, Settings: map[string]string{"users": users}, UsersChanged: time.Unix(changed, 0)}
	}
	s := Status{Machines: []State{member("reg1", "old", 1), member("reg2", "new", 3), member("reg3", "old", 2)}}
	compareSettings(s.Machines)
	require.Contains(t, s.copyAdvice(), `The password file on "reg2" is the newest.`)

	s.Machines[0].UsersChanged = time.Time{}
	require.NotContains(t, s.copyAdvice(), "newest")
}
