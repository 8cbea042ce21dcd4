package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/config/suggest"
)

// checkUserFrom checks an access rule in which {user} stands for the users of an issuer.
func (k *rulesChecker) checkUserFrom(rule *policy.AccessRule) {
	key := k.at + "userfrom"
	i := slices.IndexFunc(k.config.Auth.OIDC, func(o OIDC) bool { return o.Name == rule.UserFrom })
	switch {
	case i < 0:
		k.refuse(key, fmt.Sprintf("%q %s%s", rule.UserFrom, k.clients.notAnIssuer, suggest.DidYouMean(rule.UserFrom, sortedKeys(k.clients.issuers))))
		return
	case !slices.ContainsFunc(rule.Repositories, policy.IsHome):
		k.warn(key, "no effect without {user} in the rule's repositories")
		return
	}
	if why := whyNoHomes(&k.config.Auth.OIDC[i]); why != "" {
		k.warn(key, why)
	}
	entries := slices.Concat(rule.Pull, rule.Push, rule.Delete, rule.Scan, rule.Report)
	// Adding the key to a rule for local users would hand their homes over to the issuer's users.
	if local := slices.IndexFunc(entries, k.mayBeLocal); local >= 0 {
		const text = `the entry %q includes local users, whose homes would go to the users of %s with the same names; ` +
			`write a separate rule for "%[2]s:*", with another prefix before {user}`
		k.refuse(key, fmt.Sprintf(text, entries[local], rule.UserFrom))
		return
	}
	isForeign := func(entry string) bool {
		source, _, hasSource := strings.Cut(strings.TrimPrefix(entry, "group:"), ":")
		return hasSource && source != rule.UserFrom
	}
	hasOnlyHomes := !slices.ContainsFunc(rule.Repositories, func(pattern string) bool { return !policy.IsHome(pattern) })
	if foreign := slices.IndexFunc(entries, isForeign); foreign >= 0 && hasOnlyHomes {
		k.warn(key, fmt.Sprintf("{user} matches only users of %s, so the rule gives nothing to %s", rule.UserFrom, entries[foreign]))
	}
}

// whyNoHomes returns "" unless the issuer's user names are known to be invalid in repository names.
func whyNoHomes(o *OIDC) string {
	usesSubject := o.User == "" || o.User == "sub"
	switch {
	case o.User == "email":
		return fmt.Sprintf("{user} never matches an email address; set user of the issuer %s to a claim with short names, such as preferred_username", o.Name)
	case usesSubject && strings.HasPrefix(o.Issuer, "https://kubernetes.default.svc"):
		return fmt.Sprintf("{user} never matches the name of a service account; set user of the issuer %s to kubernetes.io.namespace", o.Name)
	}
	return ""
}

// checkSharedHomes refuses a rule whose homes may also be those of users from another source under
// one of the earlier rules.
func (k *rulesChecker) checkSharedHomes(rule *policy.AccessRule, earlier []policy.AccessRule) {
	for i := range earlier {
		if own, others, shared := rule.SharedHomes(&earlier[i]); shared {
			const text = "%s for %s overlaps with %s for %s in the rule %q, so one user could take another's home; " +
				"give each its own prefix, such as home/{user}/** and people/{user}/**"
			k.refuse(k.at+"repositories", fmt.Sprintf(text, own, homeOwners(rule), others, homeOwners(&earlier[i]), earlier[i].Name))
			return
		}
	}
}

func homeOwners(rule *policy.AccessRule) string {
	if rule.UserFrom == "" {
		return "local users"
	}
	return "the users of " + rule.UserFrom
}
