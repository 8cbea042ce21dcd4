package main

import "strings"

// manual returns the paths of the user documentation, and of all files that it links to, relative
// to the root of the repository.
func manual() ([]string, error) {
	list, err := output("git", "ls-files", ":(glob)*.md", "LICENSE", "docs", "examples",
		"deploy/compose", "deploy/cron", "deploy/helm", "deploy/kubernetes", "deploy/monitoring", ":!*_test.*")
	return strings.Fields(list), err
}
