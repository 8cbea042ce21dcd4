package policy

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func cacheAccess(entry string, rule AccessRule) *Access {
	return &Access{
		Rules:   []AccessRule{rule},
		Groups:  map[string][]string{"all": {anonymous, "carol"}},
		Private: Private{Upstreams: []PrivateUpstream{{"docker.io/", Patterns{entry}}}},
	}
}

func TestAnonymousNeedsAPatternWithinPrivate(t *testing.T) {
	for _, c := range []struct {
		entry, pattern string
		isOpen         bool
	}{
		{"bob/**", "docker.io/**", true},
		{"alice/**", "docker.io/alice/**", true},
		{"alice/**", "docker.io/alice/app", true},
		{"alice/**", "docker.io/{library,alice}/a*", true},
		{"{alice,bob}/a*", "docker.io/alice/ap?", true},
		{"**", "docker.io/alice/**", true},
		{"alice/**", "**", false},
		{"alice/**", "docker.io/**", false},
		{"alice/**", "docker.io/a*/**", false},
		{"alice/**", "*/alice/**", false},
		{"alice/**", "docker.io/{alice/other,**}", false},
		{"alice/*", "docker.io/alice/**", false},
		{"alice/ap?", "docker.io/alice/ap*", false},
		{"**", "docker.io/**", false},
		{"**", "docker.io/*/*", false},
	} {
		a := cacheAccess(c.entry, AccessRule{Repositories: Patterns{c.pattern}, Pull: []string{anonymous}})
		_, isOpen := a.Allows(User{}, "docker.io/alice/app", Pull)
		require.Equal(t, c.isOpen, isOpen, "%+v", c)
		require.Equal(t, c.isOpen, len(a.PermissionsIn("docker.io/alice/app", nil, nil)) > 0, "%+v", c)
	}
}

func TestPrivateRepositoryIsOpenOnlyToNamedClients(t *testing.T) {
	a := cacheAccess("alice/**", AccessRule{Repositories: Patterns{"**"}, Pull: []string{"group:all"}, Push: []string{anonymous, "bob"}})
	for name, want := range map[string]bool{"": false, "eve": false, "bob": true, "carol": true} {
		_, mayPull := a.Allows(User{Name: name}, "docker.io/alice/app", Pull)
		require.Equal(t, want, mayPull, name)
	}
}

func TestIncludedPatternMatchesNoOtherName(t *testing.T) {
	path := func(t *rapid.T, components ...string) []string {
		return rapid.SliceOfN(rapid.SampledFrom(components), 1, 3).Draw(t, "path")
	}
	// Unlike doublestar, this lets a final ** match nothing after any component.
	matches := func(pattern []string, name string) bool {
		return slices.ContainsFunc(remainders(pattern, strings.Split(name, "/")), func(rest string) bool {
			return strings.Trim(strings.ReplaceAll(rest, "**", ""), "/") == ""
		})
	}
	rapid.Check(t, func(t *rapid.T) {
		components := []string{"**", "*", "?", "a", "a*", "*b", "[ab]", "ab"}
		outer, inner := path(t, components...), path(t, components...)
		for range 20 {
			name := strings.Join(path(t, "a", "b", "ab", "abb"), "/")
			isOnlyInner := matches(inner, name) && !matches(outer, name)
			require.False(t, isOnlyInner && includes(outer, inner), name)
		}
	})
}
