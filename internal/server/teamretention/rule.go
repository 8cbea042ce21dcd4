package teamretention

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/teams"
)

const (
	// maxRules limits the rules of a team.
	maxRules = 10
	// maxEncoded limits a team's rules in bytes of JSON, so that they fit into an entry's name.
	maxEncoded = 2000
)

// Rule is a retention rule as a team has written it. The fields mean the same as those of
// policy.Retention. They are stored, so their names must not change.
type Rule struct {
	Name string `json:"name"`
	// Repositories are relative to the team's namespace. Default: the whole namespace.
	Repositories []string `json:"repositories,omitempty"`
	Tags         []string `json:"tags"`
	Except       []string `json:"except,omitempty"`
	Newest       int      `json:"newest,omitempty"`
	Pushed       string   `json:"pushed,omitempty"` // a period, such as 30d
	Pulled       string   `json:"pulled,omitempty"`
}

func invalidf(format string, args ...any) error {
	return teams.InvalidError(fmt.Sprintf(format, args...))
}

// invalidf returns a teams.FieldError. The format continues a sentence about the rule.
func (r Rule) invalidf(field, format string, args ...any) error {
	return teams.InvalidField(field, "the rule %q %s", r.Name, fmt.Sprintf(format, args...))
}

// Decode parses rules in JSON, or fails with a teams.InvalidError. It refuses unknown fields,
// because a later version may use them to keep more.
func Decode(text string) (rules []Rule, err error) {
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.DisallowUnknownFields()
	if !json.Valid([]byte(text)) || decoder.Decode(&rules) != nil {
		return nil, invalidf("the rules must be a JSON array of objects with only name, repositories, tags, except, newest, pushed, and pulled")
	}
	for _, rule := range rules {
		if rule.Repositories != nil && len(rule.Repositories) == 0 {
			return nil, invalidf("the rule %.64q has an empty list of repositories; omit the list to select the whole namespace", rule.Name)
		}
	}
	return rules, nil
}

// Encode reverses Decode.
func Encode(rules []Rule) string {
	text, _ := json.Marshal(rules) // It cannot fail for this type.
	return string(text)
}

// Widenings describes the limits that a rule loses if next replaces it, one warning for each.
func (r Rule) Widenings(namespace string, next Rule) (warnings []string) {
	if len(r.Repositories) > 0 && len(next.Repositories) == 0 {
		warnings = append(warnings, fmt.Sprintf("the new rule %q covers all of the team's repositories, and no longer only %s", r.Name, strings.Join(r.selection().Below(namespace), ", ")))
	}
	if added := beyond(r.Repositories, next.Repositories); len(added) > 0 {
		more := policy.Selection{Repositories: added}.Below(namespace)
		warnings = append(warnings, fmt.Sprintf("the new rule %q covers %s, and no longer only %s", r.Name, strings.Join(more, ", "), strings.Join(r.selection().Below(namespace), ", ")))
	}
	tags := next.Tags
	if len(tags) == 0 {
		tags = []string{"*"}
	}
	if added := beyond(r.Tags, tags); len(added) > 0 {
		warnings = append(warnings, fmt.Sprintf("the new rule %q covers the tags %s, and no longer only %s", r.Name, strings.Join(added, ", "), strings.Join(r.Tags, ", ")))
	}
	dropped := slices.DeleteFunc(slices.Clone(r.Except), func(pattern string) bool { return slices.Contains(next.Except, pattern) })
	if len(dropped) > 0 {
		warnings = append(warnings, fmt.Sprintf("the new rule %q drops these exceptions: %s", r.Name, strings.Join(dropped, ", ")))
	}
	return warnings
}

// beyond returns the patterns of next that may match more than old, which matches everything if it
// is empty. It tests each pattern as if it were a name, and ** also as a deep path.
func beyond(old policy.Patterns, next []string) []string {
	return slices.DeleteFunc(slices.Clone(next), func(pattern string) bool {
		isWithin := old.Match(pattern) && old.Match(strings.ReplaceAll(pattern, "**", "*/*/*/*/*/*/*/*"))
		return len(old) == 0 || slices.Contains(old, pattern) || isWithin
	})
}

// compile validates a team's rules, and makes their repositories absolute.
func compile(namespace string, rules []Rule) (compiled []policy.Retention, _ error) {
	if len(rules) > maxRules || len(Encode(rules)) > maxEncoded {
		return nil, invalidf("a team has at most %d rules, with %d bytes of JSON in all", maxRules, maxEncoded)
	}
	for _, rule := range rules {
		if slices.ContainsFunc(compiled, func(other policy.Retention) bool { return other.Name == rule.Name }) {
			return nil, invalidf("two rules have the name %q", rule.Name)
		}
		r, err := rule.compile(namespace)
		if err != nil {
			return nil, err
		}
		compiled = append(compiled, r)
	}
	return compiled, nil
}

func (r Rule) selection() policy.Selection {
	return policy.Selection{Name: r.Name, Repositories: r.Repositories, Tags: r.Tags, Except: r.Except}
}

// checkNew applies teams.CheckNewSelection to the rules whose repositories differ from those of the
// saved rule with their name.
func checkNew(namespace string, rules, saved []Rule) error {
	for _, r := range rules {
		if slices.ContainsFunc(saved, func(old Rule) bool { return old.Name == r.Name && slices.Equal(old.Repositories, r.Repositories) }) {
			continue
		}
		if err := teams.CheckNewSelection("rule", namespace, r.selection()); err != nil {
			return err
		}
	}
	return nil
}

// compile fails with a teams.FieldError.
func (r Rule) compile(namespace string) (compiled policy.Retention, err error) {
	selection := r.selection()
	if err := teams.CheckSelection("rule", namespace, selection); err != nil {
		return compiled, err
	}
	compiled = policy.Retention{Name: r.Name, Repositories: selection.Below(namespace), Tags: r.Tags, Except: r.Except, Newest: r.Newest}
	if compiled.Pushed, err = r.parsePeriod("pushed", r.Pushed, "1h"); err != nil {
		return compiled, err
	}
	if compiled.Pulled, err = r.parsePeriod("pulled", r.Pulled, "2d"); err != nil {
		return compiled, err
	}
	switch {
	case len(r.Tags) == 0:
		return compiled, r.invalidf("tags", "names no tags; * matches all")
	case r.Newest < 0:
		return compiled, r.invalidf("newest", "has a negative number for newest")
	case !compiled.OfTags():
		return compiled, r.invalidf("newest", "keeps nothing; give newest, pushed, or pulled")
	}
	return compiled, nil
}

func (r Rule) parsePeriod(field, text, minimum string) (time.Duration, error) {
	if text == "" {
		return 0, nil
	}
	period, ok := config.ParseDuration(text)
	if !ok {
		return 0, r.invalidf(field, "has the bad period %.64q for %s; write a number with the unit h, d, or w, such as 30d", text, field)
	}
	if shortest, _ := config.ParseDuration(minimum); period < shortest {
		return 0, r.invalidf(field, "needs a period of at least %s for %s", minimum, field)
	}
	return period, nil
}
