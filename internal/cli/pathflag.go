package cli

import (
	"github.com/spf13/pflag"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

// pathFlag is a flag for a path. It expands ~, because shells do not expand it in
// --data=~/registry.
type pathFlag string

// PathVar defines a flag for a path.
func PathVar(flags *pflag.FlagSet, to *string, name, value, usage string) {
	*to = value
	flags.Var((*pathFlag)(to), name, usage)
}

func (p *pathFlag) Set(s string) error {
	path, err := config.ExpandHome(s)
	*p = pathFlag(path)
	return err
}

func (p *pathFlag) String() string { return string(*p) }

// Type is the name of the value in help texts.
func (*pathFlag) Type() string { return "string" }
