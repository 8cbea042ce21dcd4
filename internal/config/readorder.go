package config

import "github.com/elliptics-registry/elliptics-registry/internal/store/quorum"

// ReadOrder returns the order in which groups are tried when content is read.
func (d Driver) ReadOrder() quorum.ReadOrder {
	switch {
	case d.Flag(FlagRandomizeStates):
		return quorum.AtRandom
	case d.Flag(FlagMixStates):
		return quorum.BySpeed
	}
	return quorum.RoundRobin
}
