package policy

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	homePatterns = []string{
		"home/{user}", "home/{user}/**", "home/kc/{user}/**", "people/{user}/**", "{user}/**", "*/{user}", "**/{user}", "{home,people}/{user}", "home/{user}/{user}",
	}
	homeRepositories = []string{
		"ann", "ann/app", "kc/ann", "home", "home/ann", "home/ann/ann", "home/bob", "home/kc", "home/kc/ann", "home/kc/bob/app", "people/ann", "people/bob/app", "shop/app",
	}
	homeUsers = []string{"", "ann", "bob", "kc", "home", "robot:ann", "kc:ann", "kc:bob", "kc:home", "kc:kc:ann", "kc-2:ann", "gh:ann", "gh:kc", "gh:kc:ann"}
	sources   = []string{"", "kc", "gh"}
)

func TestOnlyValidNamesHaveHomes(t *testing.T) {
	a := &Access{Rules: []AccessRule{{Name: "homes", UserFrom: "kc", Repositories: Patterns{"home/{user}/**"}, Push: []string{anonymous}}}}
	allowed := func(user string) []string {
		return slices.DeleteFunc(slices.Clone(homeRepositories), func(repository string) bool {
			_, ok := a.Allows(User{Name: user}, repository, Push)
			return !ok
		})
	}
	require.Equal(t, []string{"home/ann", "home/ann/ann"}, allowed("kc:ann"))
	for _, name := range []string{"", "Ann", "ann@example.com", "kc/ann", "ann/", "bob/../ann", "*", "**", "a?n", "{ann,bob}", "[a]nn", `\ann`, "{user}", "ann\n", " ann", "аnn", "kc:ann"} {
		require.Empty(t, allowed("kc:"+name), "%q", name)
	}
	for _, user := range []string{"", "ann", "robot:ann", "gh:ann", "kc-2:ann", "gh:kc:ann", "KC:ann"} {
		require.Empty(t, allowed(user), "%q", user)
	}
}

// Setting UserFrom in one rule changes no decision of another rule, or of a pattern without {user}.
// Only the issuer's users gain anything.
func TestUserFromChangesOnlyItsOwnHomes(t *testing.T) {
	patterns := append([]string{"**", "shop/*", "home/ann"}, homePatterns...)
	clients := []string{anonymous, users, "*", "ann", "kc:*", "kc:ann", "gh:*", "robot:*"}
	gains := 0
	for seed := range uint64(60) {
		r := rand.New(rand.NewPCG(seed, 4))
		some := func(list []string) []string {
			return []string{list[r.IntN(len(list))], list[r.IntN(len(list))]}[:1+r.IntN(2)]
		}
		before := &Access{}
		for _, name := range []string{"changed", "second", "third"} {
			before.Rules = append(before.Rules, AccessRule{
				Name: name, Repositories: some(patterns), Pull: some(clients), Push: some(clients), Delete: some(clients), Admin: some(clients), Scan: some(clients), Report: some(clients),
			})
		}
		after := &Access{Rules: slices.Clone(before.Rules)}
		after.Rules[0].UserFrom = "kc"
		withoutHomes := &Access{Rules: slices.Clone(before.Rules)}
		withoutHomes.Rules[0].Repositories = slices.DeleteFunc(slices.Clone(before.Rules[0].Repositories), IsHome)
		for range 200 {
			u, repository := User{Name: some(homeUsers)[0]}, some(homeRepositories)[0]
			action := []Action{Pull, Push, Delete, Admin, Scan, Report}[r.IntN(6)]
			want, got := withoutHomes.Permits(u, repository, action), after.Permits(u, repository, action)
			if len(got) > len(want) {
				gains++
				require.Contains(t, []string{"kc:ann", "kc:bob", "kc:home"}, u.Name, "seed %d", seed)
				require.Contains(t, components(repository), u.Name[len("kc:"):], "seed %d", seed)
				want = slices.Insert(want, 0, "changed")
			}
			require.Equal(t, want, got, "seed %d: %s may %s %s", seed, u.Name, action, repository)
		}
	}
	require.Positive(t, gains)
}

// Unless SharedHomes objects, no repository is in the homes of two users from different sources.
func TestSharedHomesMissesNoCollision(t *testing.T) {
	var rules []AccessRule
	for _, source := range sources {
		for _, pattern := range homePatterns {
			rules = append(rules, AccessRule{UserFrom: source, Repositories: Patterns{pattern}})
		}
	}
	isHome := func(r *AccessRule, repository string) bool {
		return slices.ContainsFunc(homeUsers, func(user string) bool { return r.covers(repository, user) })
	}
	separate := 0
	for _, a := range rules {
		for _, b := range rules {
			if _, _, shared := a.SharedHomes(&b); shared || a.UserFrom == b.UserFrom {
				continue
			}
			separate++
			for _, repository := range homeRepositories {
				require.False(t, isHome(&a, repository) && isHome(&b, repository), "%s: %+v and %+v", repository, a, b)
			}
		}
	}
	require.Positive(t, separate)
}

func TestQuotaOfEachHome(t *testing.T) {
	rules := &Rules{Quotas: []Quota{{Name: "homes", Prefix: "home/{user}", Tags: 1}}}
	for repository, want := range map[string]string{"home/ann": "home/ann/", "home/ann/a/b": "home/ann/", "home/anna/a": "home/anna/", "home": "", "homes/ann": "", "home/{user}": ""} {
		got := ""
		for _, scope := range rules.Scopes(repository) {
			require.True(t, scope.Has(repository))
			got += scope.String()
		}
		require.Equal(t, want, got, repository)
	}
	for _, prefix := range []string{"home", "home/ann", "home/{user}", "{user}"} {
		require.True(t, IsQuotaPrefix(prefix), prefix)
		rules := &Rules{Quotas: []Quota{{Prefix: prefix}}}
		for _, repository := range homeRepositories {
			require.Equal(t, len(rules.Scopes(repository)) > 0, rules.Quotas[0].Patterns().Match(repository), "%s in %s", repository, prefix)
		}
	}
	for _, prefix := range []string{"home/*", "home/{user}/", "home/{user}/a", "home/x{user}", "{user}/{user}", "/{user}", "*/{user}", "Home/{user}"} {
		require.False(t, IsQuotaPrefix(prefix), prefix)
	}
}
