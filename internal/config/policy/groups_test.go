package policy

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyPatternsOfAGroupAreMatched(t *testing.T) {
	company := []string{"ci-*", "group:kc:staff"}
	for i := range 1000 {
		company = append(company, fmt.Sprint("user", i), fmt.Sprintf("kc:user%d@example.org", i))
	}
	a := &Access{Groups: map[string][]string{"company": company}}
	a.IndexGroups()
	require.Equal(t, company[:2], a.membersOf("company").patterns)
	require.True(t, a.names([]string{"group:company"}, User{Name: "kc:user7@example.org"}))
}

func TestPrefixNeverRulesOutAMatch(t *testing.T) {
	require.True(t, prefixDiffers("team1/**", "team10/app"))
	r := rand.New(rand.NewPCG(1, 2))
	join := func(parts ...string) (s string) {
		for range 1 + r.IntN(4) {
			s += parts[r.IntN(len(parts))]
		}
		return s
	}
	for range 20_000 {
		pattern := join("a", "b", "/", "*", "/**", "?", "[ab]", "{a,}", "{,/b}", `\a`)
		name := join("a", "b", "a/b")
		require.False(t, prefixDiffers(pattern, name) && Patterns{pattern}.Match(name), "%s matches %s", pattern, name)
	}
}
