package config

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// robots validates and converts policy.robots. Its own checks refuse mistakes instead of tolerating
// them (see decoder.warn). That cannot keep a registry from starting after an upgrade, because no
// earlier version accepted these mistakes.
func (k *rulesChecker) robots(p *Policy) (rules []policy.RobotRule) {
	for i, t := range p.Robots {
		k.rule("robots", i, t.Name, nil)
		if len(t.Robots) == 0 {
			k.missing(k.at+"robots", `; give patterns for the names of robots, such as ["shop/*"]`)
		}
		if len(t.Managers) == 0 && !k.given(k.at+"expires") {
			k.missing(k.at+"managers", "; say who manages the robots' tokens, such as [group:leads], or limit their lifetime with expires")
		}
		k.checkClients(k.at+"managers", t.Managers)
		k.checkGroups(k.at+"managers", t.Managers)
		if i := slices.IndexFunc(t.Managers, func(entry string) bool { return entry == "anonymous" || strings.HasPrefix(entry, "robot:") }); i >= 0 {
			k.refuse(k.at+"managers", fmt.Sprintf("bad value %q: managing tokens requires a password or a sign-in", t.Managers[i]))
		}
		rules = append(rules, policy.RobotRule{Name: t.Name, Robots: t.Robots, Managers: t.Managers, Expires: k.age("expires", t.Expires, time.Minute)})
	}
	return rules
}
