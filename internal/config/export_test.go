package config

import (
	"github.com/elliptics-registry/elliptics-registry/internal/config/oldconfig"
	"github.com/elliptics-registry/elliptics-registry/internal/config/yamldoc"
)

// These variables are exported for tests.
var (
	OldNames = oldconfig.OptionKeys
	Unset    = func(name string, v any) bool { return oldconfig.IsUnset(name, yamldoc.ToNode(v)) }
)
