package main

import (
	"slices"

	"github.com/spf13/cobra"
)

// synonyms lists the verbs that mean the same after every noun.
var synonyms = [][]string{{"ls", "list"}, {"rm", "remove", "delete"}, {"add", "create"}}

// addSynonyms gives each command below parent the synonyms of its names as aliases.
func addSynonyms(parent *cobra.Command) {
	for _, cmd := range parent.Commands() {
		hasName := func(verb string) bool { return cmd.Name() == verb || cmd.HasAlias(verb) }
		for _, verbs := range synonyms {
			if slices.ContainsFunc(verbs, hasName) {
				missing := slices.DeleteFunc(slices.Clone(verbs), hasName)
				cmd.Aliases = append(cmd.Aliases, missing...)
			}
		}
		addSynonyms(cmd)
	}
}
