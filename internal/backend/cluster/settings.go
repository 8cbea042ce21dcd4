package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
)

// settingsInterval is how often a member recomputes the digests of its configuration; see
// CompareSettings.
const settingsInterval = 30 * time.Second

// CompareSettings starts comparing this member's configuration with that of the other members, so
// that State.Differs lists the differences. Such differences would give a client different
// permissions on different members. read is called every settingsInterval, and must return a digest
// for each named part of the configuration.
func (c *Cluster) CompareSettings(read func() map[string]string) {
	c.tasks.Go(func() {
		for range loop.NowAndEvery(c.ctx, settingsInterval) {
			parts := read()
			c.settings.Store(&parts)
		}
	})
}

// SetUsersChanged sets the time at which this member's password file was last written.
func (c *Cluster) SetUsersChanged(t time.Time) { c.usersChanged.Store(&t) }

// copyAdvice returns the remedy for configuration files or password files that differ. It does not
// advise copying the majority's files, which would undo a change that was made on one machine, such
// as the removal of a user.
func (s *Status) copyAdvice() string {
	advice := "Compare the configuration and the password file of NAMES with those of the other machines. " +
		"Copy the version that has all intended changes to every machine; an outdated copy would bring back removed users and rights. "
	usersDiffer := slices.ContainsFunc(s.Machines, func(m State) bool { return slices.Contains(m.Differs, "users") })
	if !usersDiffer {
		return strings.TrimSpace(advice)
	}
	// An unreachable member reports no time, and may have the newest file.
	isUnknown := func(m State) bool { return m.UsersChanged.IsZero() }
	if !slices.ContainsFunc(s.Machines, isUnknown) {
		newest := slices.MaxFunc(s.Machines, func(a, b State) int { return a.UsersChanged.Compare(b.UsersChanged) })
		advice += "The password file on " + quote(newest.Name) + " is the newest. "
	}
	return advice + "Entering the same password again gives a different file."
}

// SetLoaded sets the digests of the settings that are in effect on this member. These digests can
// differ between members even if their configuration files are equal: a file that the configuration
// refers to may differ, or a member may not have reloaded its configuration.
func (c *Cluster) SetLoaded(digests map[string]string) { c.loaded.Store(&digests) }

// loadedSuffix is appended to the name of a setting in State.Differs if the difference was found
// only in State.Loaded, and not in State.Settings.
const loadedSuffix = " (as loaded)"

func (s *State) hasLoadedOtherSettings() bool {
	return slices.ContainsFunc(s.Differs, func(name string) bool { return strings.HasSuffix(name, loadedSuffix) })
}

// compareSettings sets Differs for each member whose settings differ from the most common settings.
func compareSettings(machines []State) {
	compareDigests(machines, "", func(m *State) map[string]string { return m.Settings })
	compareDigests(machines, loadedSuffix, func(m *State) map[string]string { return m.Loaded })
}

// compareDigests finds the most common digest of each setting. For each member with a different
// digest, it adds the setting's name, followed by suffix, to the member's State.Differs. It skips
// the members that report no digests, such as unreachable ones.
func compareDigests(machines []State, suffix string, digestsOf func(*State) map[string]string) {
	var names []string
	for i := range machines {
		names = slices.AppendSeq(names, maps.Keys(digestsOf(&machines[i])))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		votes, common := map[string]int{}, ""
		for i := range machines {
			if digest := digestsOf(&machines[i])[name]; digest != "" {
				votes[digest]++
				if votes[digest] > votes[common] {
					common = digest
				}
			}
		}
		for i := range machines {
			m := &machines[i]
			if digests := digestsOf(m); len(digests) > 0 && digests[name] != common && !slices.Contains(m.Differs, name) {
				m.Differs = append(m.Differs, name+suffix)
			}
		}
	}
}
