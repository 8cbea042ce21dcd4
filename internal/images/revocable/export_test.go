//go:build full

// This file makes Go compile the importers of this package again, so it has the tag "full".

package revocable

// Example is a kind that only the table knows.
var Example = &Kind{List: "team-example:", Name: "team-example", ID: firstWord, InExports: true}

func init() { table = append(table, Example) }
