package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// A member of an earlier version reports no loaded settings, which is not a difference.
func TestLoadedSettingsAreComparedAmongMembersThatReportThem(t *testing.T) {
	member := func(file, loaded string) State {
		s := State{Settings: map[string]string{"policy": file}}
		if loaded != "" {
			s.Loaded = map[string]string{"policy": loaded}
		}
		return s
	}
	machines := []State{member("a", ""), member("a", "a"), member("a", "a"), member("a", "b"), member("c", "c")}
	compareSettings(machines)
	for i, want := range [][]string{nil, nil, nil, {"policy (as loaded)"}, {"policy"}} {
		require.Equal(t, want, machines[i].Differs, i)
	}
}
