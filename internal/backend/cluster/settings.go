package cluster

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// settingsInterval is how often the settings are looked at again.
const settingsInterval = 30 * time.Second

// CompareSettings has the machines compare what should be the same on all: read returns its parts by
// name, each as a digest. A client that reaches another machine would find other permissions.
func (c *Cluster) CompareSettings(read func() map[string]string) {
	c.all.Go(func() {
		for {
			parts := read()
			c.settings.Store(&parts)
			if pause(c.life, settingsInterval) != nil {
				return
			}
		}
	})
}

// compareSettings names for each machine what differs from most others.
func compareSettings(machines []State) {
	var names []string
	for i := range machines {
		names = slices.AppendSeq(names, maps.Keys(machines[i].Settings))
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		count, most := map[string]int{}, ""
		for _, m := range machines {
			if digest := m.Settings[name]; digest != "" {
				if count[digest]++; count[digest] > count[most] {
					most = digest
				}
			}
		}
		for i := range machines {
			if m := &machines[i]; len(m.Settings) > 0 && m.Settings[name] != most {
				m.Differs = append(m.Differs, name)
			}
		}
	}
}

func describeDifference(parts []string) string {
	return "other " + strings.Join(parts, ", ") + " than most"
}
