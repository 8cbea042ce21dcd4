package access

import (
	"maps"
	"slices"
)

// Names returns the sorted names of the users who can log in.
func (p *Passwords) Names() ([]string, error) {
	users, err := p.current()
	return slices.Sorted(maps.Keys(users)), err
}
