package config

import "slices"

// NeedReload returns the keys that have changed in a newer configuration, and that a reload would
// apply.
func (s *Settings) NeedReload(newer *Settings) []string {
	restart := s.NeedRestart(newer)
	return slices.DeleteFunc(changedKeys(s.root, newer.root, ""), func(key string) bool { return slices.Contains(restart, key) })
}
