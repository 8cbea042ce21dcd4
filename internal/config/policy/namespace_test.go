package policy

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWithinMatchesTheSameRepositories(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	join := func(most int, parts ...string) string {
		picked := make([]string, 1+random.IntN(most))
		for i := range picked {
			picked[i] = parts[random.IntN(len(parts))]
		}
		return strings.Join(picked, "/")
	}
	matches := 0
	for range 5000 {
		patterns := Patterns{join(3, "a", "b", "ab", "*", "**", "a*", "[ab]", "{a,b/a}")}
		namespace, repository := join(2, "a", "b", "ab"), join(3, "a", "b", "ab")
		want := patterns.Match(repository) && isWithin(repository, namespace)
		within := patterns.Within(namespace)
		require.Equal(t, want, within.Match(repository), "%s within %s is %s, for %s", patterns, namespace, within, repository)
		if want {
			matches++
		}
	}
	require.Greater(t, matches, 100)
	require.Equal(t, Patterns{"teams/shop/prod/**"}, Patterns{"teams/{bank,shop}/prod/**", "teams/bank/**"}.Within("teams/shop"))
}

func TestOfferedNamespaceReplacesTheDefault(t *testing.T) {
	a := &Access{TeamPrefix: "teams", TeamNamespaces: map[string]string{"shop": "shop", "etl": "legacy/etl"}}
	for repository, want := range map[string]string{
		"shop": "shop", "shop/etl": "shop", "legacy/etl": "etl", "legacy/etl/shop": "etl", "teams/bank/shop": "bank",
		"teams/shop": "", "teams/shop/app": "", "shops/app": "", "legacy": "", "legacy/shop": "", "etl/app": "", "other/legacy/etl": "",
	} {
		name, ok := a.TeamName(repository)
		require.Equal(t, want != "", ok, repository)
		require.Equal(t, ok, a.HasReaders(repository), repository)
		if ok {
			require.Equal(t, want, name, repository)
		}
	}
	require.True(t, a.IsActive(&Team{Name: "shop", Namespace: "shop"}))
	require.False(t, a.IsActive(&Team{Name: "shop", Namespace: "teams/shop"}))
	require.False(t, a.IsActive(&Team{Name: "bank", Namespace: "bank"}))
}
