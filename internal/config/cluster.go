package config

import (
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups"
	"github.com/elliptics-registry/elliptics-registry/internal/store/replica"
)

// ClusterOptions returns the options for a store on the client, with the defaults
// of d.
func (d Driver) ClusterOptions() groups.Options {
	d = d.WithDefaults()
	return groups.Options{
		Groups: d.Groups, Namespace: d.Namespace, Timeout: d.WaitTimeout,
		ContentRequests: d.IOThreads, OtherRequests: d.NonblockingIOThreads,
		NoChecksum: d.Flag(FlagNoChecksum),
	}
}

// ReadOrder returns the order in which groups are asked for content.
func (d Driver) ReadOrder() replica.ReadOrder {
	switch {
	case d.Flag(FlagRandomizeStates):
		return replica.AtRandom
	case d.Flag(FlagMixStates):
		return replica.BySpeed
	}
	return replica.InTurn
}
