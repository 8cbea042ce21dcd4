package config

import "github.com/elliptics-registry/elliptics-registry/internal/store/replica"

// ReadOrder returns the order in which groups are tried when content is read.
func (d Driver) ReadOrder() replica.ReadOrder {
	switch {
	case d.Flag(FlagRandomizeStates):
		return replica.AtRandom
	case d.Flag(FlagMixStates):
		return replica.BySpeed
	}
	return replica.InTurn
}
