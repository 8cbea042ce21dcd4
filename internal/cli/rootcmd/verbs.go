package rootcmd

import (
	"slices"

	"github.com/spf13/cobra"
)

// synonyms lists the verbs that mean the same after every noun.
var synonyms = [][]string{{"ls", "list"}, {"rm", "remove", "delete"}, {"add", "create"}}

// addSynonyms gives each command below parent the synonyms of its names as aliases, unless they
// name another command.
func addSynonyms(parent *cobra.Command) {
	isTaken := func(verb string) bool {
		return slices.ContainsFunc(parent.Commands(), func(c *cobra.Command) bool { return c.Name() == verb || c.HasAlias(verb) })
	}
	for _, cmd := range parent.Commands() {
		hasName := func(verb string) bool { return cmd.Name() == verb || cmd.HasAlias(verb) }
		for _, verbs := range synonyms {
			if slices.ContainsFunc(verbs, hasName) {
				missing := slices.DeleteFunc(slices.Clone(verbs), isTaken)
				cmd.Aliases = append(cmd.Aliases, missing...)
			}
		}
		addSynonyms(cmd)
	}
}
