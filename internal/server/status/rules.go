package status

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

var ruleUnused = problem.Define("config-rule-unused", problem.Warning)

// protection is a rule that fails without any error if it matches no repository.
type protection struct {
	name     string // such as: the quota "team"
	patterns policy.Patterns
}

func protectionsOf(rules *policy.Rules) (list []protection) {
	add := func(kind, name string, patterns policy.Patterns) {
		list = append(list, protection{fmt.Sprintf("the %s %q", kind, name), patterns})
	}
	for _, r := range rules.Quotas {
		add("quota", r.Name, r.Patterns())
	}
	for _, r := range rules.Immutable {
		add("immutability rule", r.Name, r.Repositories)
	}
	for _, r := range rules.Retention {
		add("retention rule", r.Name, r.Repositories)
	}
	for _, r := range rules.Pull {
		add("pull rule", r.Name, r.Repositories)
	}
	return list
}

// unusedRuleProblems reports the protective rules that match no repository. Such a rule may be
// meant for future repositories, so it is only a notice, unless it names this registry's host.
func (m *Monitor) unusedRuleProblems(ctx context.Context) (list []problem.Problem, _ error) {
	const pageSize = 1000
	unused := protectionsOf(m.loaded.Load().Policy)
	last := ""
	for more := true; more && len(unused) > 0; {
		page, hasMore, err := m.registry.Images.Repositories(ctx, last, pageSize)
		if err != nil {
			return nil, err
		}
		if len(page) == 0 {
			break
		}
		unused = slices.DeleteFunc(unused, func(p protection) bool { return slices.ContainsFunc(page, p.patterns.Match) })
		last = page[len(page)-1]
		more = hasMore
	}
	var names []string
	for _, p := range unused {
		if !slices.ContainsFunc(p.patterns, m.beginsWithOwnHost) {
			names = append(names, p.name)
			continue
		}
		mistake := ruleUnused.New(p.name+" matches no repository, because it begins with this registry's host name.",
			"Remove the host name from the rule, check which repositories it then matches, and reload the registry.")
		list = append(list, mistake.Dismissible(fmt.Sprint(p.name, p.patterns)))
	}
	if isEmpty := last == ""; len(names) > 0 && !isEmpty {
		list = append(list, ruleUnused.New("These rules match no repository: "+problem.Examples(names),
			"Unless they are meant for future repositories, correct their patterns, and reload the registry.").AsNotice())
	}
	return list, nil
}

// beginsWithOwnHost reports whether a pattern begins with a qualified name of this registry.
func (m *Monitor) beginsWithOwnHost(pattern string) bool {
	host, _, _ := strings.Cut(pattern, "/")
	own := slices.Concat(m.settings.Storage.Hosts, m.config.HTTP.TLS.LetsEncrypt.Hosts)
	if public, err := url.Parse(m.config.HTTP.Host); err == nil {
		own = append(own, public.Hostname())
	}
	isMirrored := slices.ContainsFunc(m.config.Mirror.Registries, func(r config.MirroredRegistry) bool { return r.Name == host })
	return strings.Contains(host, ".") && slices.Contains(own, host) && !isMirrored
}
