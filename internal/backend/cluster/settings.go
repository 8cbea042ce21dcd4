package cluster

import (
	"maps"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// settingsInterval is how often a member recomputes the digests of its configuration; see
// CompareSettings.
const settingsInterval = 30 * time.Second

// CompareSettings starts comparing this member's configuration with that of the other members, so
// that State.Differs lists the differences. Such differences would give a client different
// permissions on different members. The function that the caller passes must return a digest for
// each named part of the configuration. It is called every settingsInterval.
func (c *Cluster) CompareSettings(read func() map[string]string) {
	c.tasks.Go(func() {
		for {
			parts := read()
			c.settings.Store(&parts)
			if sleep.For(c.ctx, settingsInterval) != nil {
				return
			}
		}
	})
}

// compareSettings sets Differs for each member whose settings differ from the most common settings.
func compareSettings(machines []State) {
	var names []string
	for i := range machines {
		names = slices.AppendSeq(names, maps.Keys(machines[i].Settings))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		votes, common := map[string]int{}, ""
		for _, m := range machines {
			if digest := m.Settings[name]; digest != "" {
				votes[digest]++
				if votes[digest] > votes[common] {
					common = digest
				}
			}
		}
		for i := range machines {
			if m := &machines[i]; len(m.Settings) > 0 && m.Settings[name] != common {
				m.Differs = append(m.Differs, name)
			}
		}
	}
}
