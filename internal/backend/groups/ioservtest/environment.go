package ioservtest

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
)

// Given returns the servers of ELLIPTICS_TEST_REMOTES (host:port:family) and the
// groups of ELLIPTICS_TEST_GROUPS (numbers), on which tests shall run; nil for
// what is not set. Both are separated by spaces or commas.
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
