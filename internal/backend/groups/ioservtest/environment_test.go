package ioservtest

import (
	"slices"
	"testing"
)

func TestParseGroups(t *testing.T) {
	for _, s := range []string{"1 2 3", "1,2,3", " 1, 2,  3 "} {
		if groups, err := parseGroups(s); err != nil || !slices.Equal(groups, []uint32{1, 2, 3}) {
			t.Errorf("%q: %v, %v", s, groups, err)
		}
	}
	if groups, err := parseGroups(""); err != nil || groups != nil {
		t.Errorf("nothing: %v, %v", groups, err)
	}
	for _, s := range []string{"1;2", "one", "-1", "4294967296"} {
		if _, err := parseGroups(s); err == nil {
			t.Errorf("%q: no error", s)
		}
	}
}
