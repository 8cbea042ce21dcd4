package config

import (
	"fmt"
	"path"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// quotas validates and converts policy.quotas.
func (k *rulesChecker) quotas(p *Policy) (quotas []policy.Quota) {
	for i, t := range p.Quotas {
		k.rule("quotas", i, t.Name, t.Repositories)
		if parent, last := path.Split(t.Prefix); last == "{team}" {
			t.Prefix = parent + "{user}" // Both stand for any one component.
		}
		switch {
		case t.Prefix != "" && len(t.Repositories) > 0:
			k.bad(k.at+"prefix", t.Prefix, "either prefix or repositories")
		case t.Prefix == "" && len(t.Repositories) == 0:
			k.missing(k.at+"repositories", "; give repositories for a quota of each, or prefix for a quota of all below it")
		case t.Prefix != "" && !policy.IsQuotaPrefix(t.Prefix):
			k.bad(k.at+"prefix", t.Prefix, "the first part of repository names, such as team, team/apps, or home/{user}, without wildcards")
		case k.withoutHost(t.Prefix) != t.Prefix:
			k.tolerate(k.at+"prefix", fmt.Sprintf("bad value %q: no repository here has this name; write %s", t.Prefix, k.withoutHost(t.Prefix)))
		}
		switch {
		case t.Tags < 0:
			k.bad(k.at+"tags", t.Tags, "a number of tags")
		case k.given(k.at+"bytes") && t.Bytes == 0:
			k.bad(k.at+"bytes", t.Bytes, "bytes, such as 500GiB")
		case t.Bytes == 0 && t.Tags == 0:
			k.missing(k.at+"bytes", "; give it, or tags, or both")
		case k.given(k.at+"tags") && t.Tags == 0:
			k.tolerate(k.at+"tags", "0 means no limit, like a missing key; give a positive number, or remove the key")
		}
		quota := policy.Quota{Name: t.Name, Repositories: t.Repositories, Prefix: t.Prefix, Except: t.Except, Bytes: int64(t.Bytes), Tags: int64(t.Tags)}
		k.checkExcept(&quota)
		quotas = append(quotas, quota)
	}
	return quotas
}

// checkExcept accepts only whole scopes as exceptions, because usage is counted by scope.
func (k *rulesChecker) checkExcept(q *policy.Quota) {
	key := k.at + "except"
	if len(q.Except) > 0 && !policy.IsHome(q.Prefix) {
		k.refuse(key, "requires a prefix that ends in {team} or {user}")
		return
	}
	for _, namespace := range q.Except {
		if !q.CanExcept(namespace) {
			k.bad(key, namespace, "a whole namespace without wildcards, such as "+path.Join(path.Dir(q.Prefix), "models"))
		}
	}
}

// quotaRisks names the quotas that cannot take effect, and the exceptions that lift every limit.
func quotaRisks(rules *policy.Rules) (risks []string) {
	for i := range rules.Quotas {
		q := &rules.Quotas[i]
		if at := slices.IndexFunc(rules.Quotas, func(other policy.Quota) bool { return other.Masks(q) }); at >= 0 {
			lower := &rules.Quotas[at]
			remedy := "raise that quota, or lower this one"
			if lower.CanExcept(q.Prefix) {
				remedy = fmt.Sprintf("list %s under except in that quota", q.Prefix)
			}
			risks = append(risks, fmt.Sprintf("the quota %q can never be reached, because the lower quota %q also applies; %s", q.Name, lower.Name, remedy))
		}
		for _, namespace := range q.Except {
			if !hasOwnQuota(rules, namespace) {
				const text = "%s is excepted from the quota %q, and has no quota of its own; to limit it, add one with prefix: %[1]s"
				risks = append(risks, fmt.Sprintf(text, namespace, q.Name))
			}
		}
	}
	return risks
}

func hasOwnQuota(rules *policy.Rules, namespace string) bool {
	limitsWhole := func(s policy.Scope) bool { return s.Prefix && s.Name == namespace }
	limitsParts := func(q policy.Quota) bool { return q.Prefix == namespace+"/{user}" }
	return slices.ContainsFunc(rules.Scopes(namespace), limitsWhole) || slices.ContainsFunc(rules.Quotas, limitsParts)
}
