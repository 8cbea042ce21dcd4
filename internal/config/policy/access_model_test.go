package policy

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// matchesPath is a naive match of a pattern with * and ** against a name, component by component.
func matchesPath(pattern, name []string) bool {
	switch {
	case len(pattern) == 0:
		return len(name) == 0
	case pattern[0] == "**":
		return matchesPath(pattern[1:], name) || len(name) > 0 && matchesPath(pattern, name[1:])
	}
	return len(name) > 0 && matchesText(pattern[0], name[0]) && matchesPath(pattern[1:], name[1:])
}

func matchesText(pattern, text string) bool {
	before, after, star := strings.Cut(pattern, "*")
	if !star {
		return pattern == text
	}
	if !strings.HasPrefix(text, before) {
		return false
	}
	for i := len(before); i <= len(text); i++ {
		if matchesText(after, text[i:]) {
			return true
		}
	}
	return false
}

func components(s string) []string { return strings.Split(s, "/") }

// naive is a simple reference implementation of docs/guide/03-people-and-ci.md, for patterns whose
// only wildcards are stars.
func naive(a *Access, u User, repository string, action Action) bool {
	isMachine := strings.HasPrefix(u.Name, "ci:")
	var listed func(list []string) bool
	listed = func(list []string) bool {
		for _, entry := range list {
			parts, name := strings.Split(entry, ":"), strings.Split(u.Name, ":")
			switch {
			case entry == "anonymous", entry == "users" && u.Name != "" && (!isMachine || action == Pull):
				return true
			case parts[0] == "group" && len(parts) == 2:
				if listed(a.Groups[parts[1]]) {
					return true
				}
			case parts[0] == "group":
				for _, g := range u.Groups {
					if by, rest, _ := strings.Cut(g, ":"); u.Name != "" && by == parts[1] && matchesPath(components(parts[2]), components(rest)) {
						return true
					}
				}
			case entry == "users" || u.Name == "" || len(parts) != len(name):
			case len(parts) == 1 && matchesPath(components(entry), components(u.Name)), len(parts) == 2 && parts[0] == name[0] && matchesPath(components(parts[1]), components(name[1])):
				return true
			}
		}
		return false
	}
	for _, r := range a.Rules {
		clients := map[Action][]string{Pull: slices.Concat(r.Pull, r.Push), Push: r.Push, Delete: r.Delete, Admin: r.Admin}[action]
		if u.Name != "" && (action == Scan || action == Pull) {
			clients = slices.Concat(clients, r.Scan)
		}
		if u.Name != "" && (action == Report || action == Pull) {
			clients = slices.Concat(clients, r.Report)
		}
		if !listed(clients) {
			continue
		}
		if action == Admin {
			if u.Name != "" {
				return true
			}
			continue
		}
		for _, p := range r.Repositories {
			pattern := components(p)
			if i := slices.Index(pattern, "{user}"); i >= 0 {
				if strings.Trim(u.Name, "abcdefghijklmnopqrstuvwxyz") != "" || u.Name == "" {
					continue
				}
				pattern[i] = u.Name
			}
			if matchesPath(pattern, components(repository)) {
				return true
			}
		}
	}
	return false
}

// For random rules, the decision matches the reference implementation.
func FuzzAccess(f *testing.F) {
	for seed := range uint64(200) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		r := rand.New(rand.NewPCG(seed, 21))
		pick := func(list ...string) string { return list[r.IntN(len(list))] }
		some := func(list ...string) (picked []string) {
			for range r.IntN(3) {
				picked = append(picked, pick(list...))
			}
			return picked
		}
		names := []string{"alice", "bob", "a*", "*", "robot:shop-*", "robot:*", "kc:ann", "kc:*/x", "ci:job", "group:kc:staff", "group:kc:s*", "anonymous", "users"}
		clients := append(slices.Clone(names), "group:leads", "group:all")
		repositories := []string{"a", "a/b", "shop/*", "shop/**", "**", "**/b", "*/b", "home/{user}", "home/{user}/**", "{user}/a*"}
		a := &Access{Groups: map[string][]string{"leads": some(names...), "all": some(names...)}, SignInIssuers: []string{"kc"}}
		for _, list := range [][]string{a.Groups["leads"], a.Groups["all"], clients} {
			for _, entry := range list {
				require.NoError(t, CheckClients(entry))
			}
		}
		for range 1 + r.IntN(4) {
			a.Rules = append(a.Rules, AccessRule{
				Name: "r", Repositories: some(repositories...), Pull: some(clients...), Push: some(clients...), Delete: some(clients...), Admin: some(clients...),
				Scan: some(clients...), Report: some(clients...),
			})
		}
		for i := range 100 {
			if i == 50 {
				a.IndexGroups()
			}
			u := User{Name: pick("", "alice", "bob", "shop", "*", "a*", "a/b", "robot:shop-ci", "robot:x", "kc:ann", "kc:b/x", "ci:job", "ci:other", "leads", "users", "anonymous")}
			if r.IntN(2) == 0 {
				u.Groups = []string{pick("kc:staff", "kc:x", "gh:staff", "leads", "all")}
			}
			repository := pick("a", "a/b", "a/b/c", "shop", "shop/app", "shop/app/x", "home/alice", "home/alice/x", "home/bob/x", "home/*", "home/shop/a", "alice/app", "bob/b")
			for _, action := range []Action{Pull, Push, Delete, Admin, Scan, Report, "other"} {
				_, ok := a.Allows(u, repository, action)
				require.Equal(t, naive(a, u, repository, action), ok, "%+v may %s %s: %+v", u, action, repository, a)
				require.Equal(t, ok, len(a.Permits(u, repository, action)) > 0)
			}
		}
	})
}

// No user name and no pattern makes the access check panic. A user name that is not a valid
// component of a repository name never gets a personal namespace through {user}.
func FuzzAccessNames(f *testing.F) {
	f.Add("alice", "home/alice/x", "home/{user}/**", "alice")
	f.Add("*", "home/bob", "home/{user}", "users")
	f.Add("a/b", "home/a/b", "home/{user}", "*")
	f.Fuzz(func(t *testing.T, user, repository, pattern, client string) {
		if CheckAccessRepositories(pattern) != nil || CheckClients(client) != nil {
			return
		}
		a := &Access{Rules: []AccessRule{{Name: "r", Repositories: Patterns{pattern}, Push: []string{client}}}}
		_, ok := a.Allows(User{Name: user}, repository, Pull)
		if ok && client != "anonymous" && user == "" {
			t.Fatalf("unknown client %q", client)
		}
		if ok && pattern == "home/{user}" && repository != "home/"+user {
			t.Fatalf("%q may pull %q", user, repository)
		}
	})
}
