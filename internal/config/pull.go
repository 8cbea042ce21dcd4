package config

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/scan"
)

// PullRule is an entry of the policy.pull section, which restricts the images that clients may
// pull. The type policy.PullRule documents the fields.
type PullRule struct {
	Name         string
	Repositories []string      `is:"repositories"`
	Signers      []string      `is:"words"`
	Severity     string        `is:"low|medium|high|critical"`
	Grace        time.Duration `is:"age"`
	MaxScanAge   time.Duration `is:"age"`
	RequireScan  bool
	Mode         string   `is:"report|enforce"`
	Exempt       []string `is:"clients"`
	Exceptions   []PullException
	Approvers    []string `is:"clients" json:",omitempty"`
}

// PullException is an entry of PullRule.Exceptions. It suspends the rule for one image or one
// vulnerability until a given date.
type PullException struct {
	ID           string
	Repositories []string `is:"repositories"`
	Until        string   // the date on which the exception ends, such as 2027-02-01
	Reason       string   // why the exception is acceptable; for readers of the configuration
}

// pullRules validates and converts policy.pull.
func (k *rulesChecker) pullRules(c *Config, access *policy.Access) (rules []policy.PullRule) {
	if len(c.Policy.Pull) > 0 && access == nil {
		k.refuse("policy.pull", "pull rules need policy.access, so that signers and scanners can be told from other clients")
	}
	for i, t := range c.Policy.Pull {
		k.rule("pull", i, t.Name, t.Repositories)
		k.needs("repositories", t.Repositories)
		rule := policy.PullRule{Name: t.Name, Repositories: t.Repositories, Signers: t.Signers, Grace: t.Grace, Enforce: t.Mode == "enforce", Exempt: t.Exempt}
		rule.MaxScanAge = t.MaxScanAge
		// The default stays out of t, whose digest must match that of earlier versions.
		rule.RequireScan = t.RequireScan || (t.Severity != "" && !k.given(k.at+"requirescan"))
		rule.Approvers = t.Approvers
		rule.Severity, _ = scan.ParseSeverity(t.Severity) // An invalid value was already reported during decoding.
		if t.Mode == "" {
			k.missing(k.at+"mode", "; give report to list the images that the rule would refuse, or enforce to refuse them")
		}
		k.checkSigners(c, &t)
		k.checkSeverity(access, &t)
		k.checkPullClients("exempt", t.Exempt)
		k.checkPullClients("approvers", t.Approvers)
		if (&policy.Rules{Access: access}).Exempts(&policy.PullRule{Exempt: t.Approvers}, policy.User{}) {
			k.refuse(k.at+"approvers", "anonymous clients cannot approve exceptions; name users or groups")
		}
		if (&policy.Rules{Access: access}).Exempts(&rule, policy.User{}) {
			k.refuse(k.at+"exempt", "anonymous stands for everybody, so the rule would have no effect; name the clients")
		}
		if rule.Enforce {
			k.checkUnenforced(c, &t, &rule)
		}
		if upstream := bareUpstream(c, &rule); rule.Enforce && upstream != "" {
			k.refuse(k.at+"repositories", fmt.Sprintf("bad value %q: it matches no repository of that upstream; write %s/**", upstream, upstream))
		}
		for j, e := range t.Exceptions {
			rule.Exceptions = append(rule.Exceptions, k.exception(fmt.Sprintf("%sexceptions[%d].", k.at, j), &rule, e))
		}
		rules = append(rules, rule)
	}
	return rules
}

// checkPullClients validates a pull rule's list of clients.
func (k *rulesChecker) checkPullClients(key string, clients []string) {
	k.checkClients(k.at+key, clients)
	k.checkGroups(k.at+key, clients)
}

func (k *rulesChecker) checkSigners(c *Config, t *PullRule) {
	if len(t.Signers) == 0 && (t.Severity == "" || k.has(k.at+"signers")) {
		k.missing(k.at+"signers", "; give names from the signatures section, or replace the key with severity")
	}
	var names []string
	for _, a := range c.Signatures {
		names = append(names, a.Name)
	}
	for _, signer := range t.Signers {
		if signer == "" || !slices.Contains(names, signer) {
			k.refuse(k.at+"signers", fmt.Sprintf("no entry of signatures has the name %q%s", signer, k.didYouMean(signer, names)))
		}
	}
}

// minScanAge is the smallest allowed PullRule.MaxScanAge. Images are scanned only once a day, so a
// scan result is normally up to a day old. The minimum leaves one more day for the next scan to
// finish.
const minScanAge = 48 * time.Hour

func (k *rulesChecker) checkSeverity(access *policy.Access, t *PullRule) {
	if t.MaxScanAge != 0 && t.MaxScanAge < minScanAge {
		k.refuse(k.at+"maxscanage", "images are scanned only daily; give at least 2d")
	}
	switch {
	case t.Severity == "" && (t.MaxScanAge != 0 || t.RequireScan):
		k.missing(k.at+"severity", "; maxscanage and requirescan need it, so give low, medium, high, or critical")
	case t.Severity == "" && (k.has(k.at+"severity") || k.has(k.at+"grace")):
		k.missing(k.at+"severity", "; give low, medium, high, or critical, or remove severity and grace")
	case t.Severity == "":
	case !k.given(k.at + "grace"):
		k.missing(k.at+"grace", "; say how long a vulnerability is tolerated after this registry first sees its fix, such as 14d, or 0")
	case !access.HasScanners():
		k.warn(k.at+"severity", "no image can be scanned, because no rule in policy.access gives the scan permission")
	}
}

// checkUnenforced reports an enforced rule that would only report in the cache of an upstream,
// unless another rule says that this is intended. If the registry can have no repository in which
// the rule is enforced, even loading fails.
func (k *rulesChecker) checkUnenforced(c *Config, t *PullRule, rule *policy.PullRule) {
	isOnlyCache := c.Mirror.Only && len(c.Follow) == 0
	namesUpstream := slices.ContainsFunc(c.Mirror.Names(), func(name string) bool { return len(rule.PatternsWithin(name)) > 0 })
	for _, upstream := range c.Mirror.Names() {
		all := upstream + "/**"
		reportsInstead := func(other PullRule) bool {
			hasSameSigners := slices.Equal(slices.Sorted(slices.Values(other.Signers)), slices.Sorted(slices.Values(t.Signers)))
			return other.Mode == "report" && other.Severity == t.Severity && hasSameSigners && slices.Contains(other.Repositories, all)
		}
		switch {
		case !onlyReportsIn(rule, upstream):
		case isOnlyCache && !namesUpstream:
			k.refuse(k.at+"mode", "the rule can enforce nothing, because all repositories are mirrored and none of its patterns begins with an upstream's name; "+
				"write mode: report, which refuses nothing, or add a pattern such as "+all+", which starts to refuse images")
			return
		case !slices.ContainsFunc(c.Policy.Pull, reportsInstead):
			k.tolerate(k.at+"mode", fmt.Sprintf("the rule matches cached repositories of %s, but would only report there; to enforce it, add the pattern %s; "+
				"to keep reporting, add a rule with that pattern, mode: report, and the same signers and severity", upstream, all))
		}
	}
}

// onlyReportsIn reports whether a rule matches cached repositories of an upstream that none of its
// enforced patterns names.
func onlyReportsIn(rule *policy.PullRule, upstream string) bool {
	enforced := rule.PatternsWithin(upstream)
	isUnenforced := func(pattern string) bool { return pattern != upstream && !slices.Contains(enforced, pattern) }
	others := slices.DeleteFunc(slices.Clone(rule.Repositories), func(pattern string) bool { return slices.Contains(enforced, pattern) })
	return !slices.Contains(enforced, upstream+"/**") && slices.ContainsFunc(others.Within(upstream), isUnenforced)
}

// bareUpstream returns an upstream whose name is a rule's only pattern for it, or "".
func bareUpstream(c *Config, rule *policy.PullRule) string {
	for _, name := range c.Mirror.Names() {
		if slices.Contains(rule.Repositories, name) && len(rule.PatternsWithin(name)) == 0 {
			return name
		}
	}
	return ""
}

var (
	fullDigest      = regexp.MustCompile(`^(sha256:[0-9a-f]{64}|sha384:[0-9a-f]{96}|sha512:[0-9a-f]{128})$`)
	vulnerabilityID = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]*-[A-Za-z0-9:._-]+$`)
	cveID           = regexp.MustCompile(`^CVE-[0-9]{4}-[0-9]{4,}$`)
)

// isMistypedID reports whether a vulnerability ID has an obvious typo: it ends with punctuation, or
// it begins with CVE- but does not have the form of a CVE ID.
func isMistypedID(id string) bool {
	id = strings.ToUpper(id)
	return strings.TrimRight(id, ":._-") != id || strings.HasPrefix(id, "CVE-") && !cveID.MatchString(id)
}

// CheckExceptionID returns an error, which says what is expected, unless an exception to a rule
// with this policy.Exception.ID can have an effect.
func CheckExceptionID(rule *policy.PullRule, id string) error {
	switch {
	case fullDigest.MatchString(id):
		return nil
	case !vulnerabilityID.MatchString(id) || isMistypedID(id):
		return errors.New("expected the full digest of an image, or a vulnerability such as CVE-2026-1234")
	case !rule.LimitsSeverity():
		return errors.New("expected the digest of an image, because the rule has no severity")
	}
	return nil
}

// exception validates and converts one exception of a pull rule. prefix is the exception's path in
// the configuration, for error messages.
func (k *rulesChecker) exception(prefix string, rule *policy.PullRule, e PullException) policy.Exception {
	switch {
	case e.ID == "":
		k.missing(prefix+"id", "; give the digest of an image, or a vulnerability such as CVE-2026-1234")
	case fullDigest.MatchString(e.ID):
	case !vulnerabilityID.MatchString(e.ID):
		k.bad(prefix+"id", e.ID, "the full digest of an image, or a vulnerability such as CVE-2026-1234")
	case !rule.LimitsSeverity():
		k.bad(prefix+"id", e.ID, "the digest of an image, because the rule has no severity")
	case isMistypedID(e.ID):
		k.warn(prefix+"id", fmt.Sprintf("no vulnerability has the name %q; expected a name such as CVE-2026-1234, without punctuation after it", e.ID))
	}
	if k.has(prefix+"repositories") && len(e.Repositories) == 0 {
		k.missing(prefix+"repositories", "; give patterns, or remove the key to cover all repositories of the rule")
	}
	for _, pattern := range e.Repositories {
		if !rule.Repositories.MayOverlap(pattern) {
			k.warn(prefix+"repositories", pattern+" matches none of the rule's repositories; give the whole name, as in the rule")
		}
	}
	if strings.TrimSpace(e.Reason) == "" {
		k.missing(prefix+"reason", "; say why the exception is acceptable")
	}
	until, err := time.Parse(time.DateOnly, e.Until)
	switch {
	case e.Until == "":
		k.missing(prefix+"until", "; give the date on which the exception ends, such as 2027-02-01")
	case err != nil:
		k.bad(prefix+"until", e.Until, "a date, such as 2027-02-01")
	case until.Before(time.Now()):
		k.warn(prefix+"until", "the exception has ended; remove it, or give a later date")
	}
	return policy.Exception{ID: e.ID, Repositories: e.Repositories, Until: until}
}
