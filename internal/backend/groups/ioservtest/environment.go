package ioservtest

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
)

// Given returns the servers and groups that tests should use. It reads them from the environment variables
// ELLIPTICS_TEST_REMOTES (host:port:family) and ELLIPTICS_TEST_GROUPS (numbers), each separated by spaces or commas.
// It returns nil for an unset variable.
func Given(t testing.TB) (remotes []string, groups []uint32) {
	t.Helper()
	groups, err := parseGroups(os.Getenv("ELLIPTICS_TEST_GROUPS"))
	if err != nil {
		t.Fatalf("ELLIPTICS_TEST_GROUPS: %v", err)
	}
	return split(os.Getenv("ELLIPTICS_TEST_REMOTES")), groups
}

func split(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ' ' || r == ',' })
}

func parseGroups(s string) (groups []uint32, err error) {
	for _, f := range split(s) {
		g, err := strconv.ParseUint(f, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("bad group %q; expected numbers, as in 1 2 3", f)
		}
		groups = append(groups, uint32(g))
	}
	return groups, nil
}
