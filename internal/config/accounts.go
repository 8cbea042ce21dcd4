package config

import (
	"fmt"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

const accountsKey = "auth.accounts"

// Accounts turns on accounts, which are users whose password hashes are stored in the registry.
type Accounts struct {
	Groups []string `is:"words"` // the groups of policy.groups that an administrator may assign
}

// checkAccounts checks auth.accounts against the sections that it needs.
func (d *decoder) checkAccounts(a *Auth) {
	switch {
	case a.Accounts == nil:
	case a.HTPasswd == nil:
		d.refuse(accountsKey, "requires auth.htpasswd, whose users can log in even if the storage fails")
	case !d.has("policy.access"):
		d.warn(accountsKey, "no effect without policy.access, because every account would be an administrator")
	}
}

// accounts converts auth.accounts, without its undefined groups.
func (k *rulesChecker) accounts(c *Config) *policy.Accounts {
	if c.Auth.Accounts == nil {
		return nil
	}
	accounts := new(policy.Accounts)
	for _, group := range c.Auth.Accounts.Groups {
		if k.has("policy.groups." + group) {
			accounts.Groups = append(accounts.Groups, group)
		} else {
			k.warn(accountsKey+".groups", fmt.Sprintf("group %q is not in policy.groups%s", group, k.didYouMean(group, k.clients.groups)))
		}
	}
	return accounts
}

// privilegedGroupRisks names the assignable groups that have a special right.
func privilegedGroupRisks(rules *policy.Rules) (risks []string) {
	if !rules.Access.HasAccounts() {
		return nil
	}
	for _, group := range rules.Access.Accounts.Groups {
		if key := rules.Privilege(policy.AnyAccount(group)); key != "" {
			const text = "auth.accounts.groups lets administrators hand out %s through the group %s; to prevent that, list its members only in policy.groups"
			risks = append(risks, fmt.Sprintf(text, key, group))
		}
	}
	return risks
}
