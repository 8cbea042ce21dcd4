package traffic

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/failure"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
)

var sectionDropped = problem.Define("config-section-dropped", problem.Notice)

// formerSettings compares the settings in effect with those before a restart or a reload. It
// remembers them as habits.
type formerSettings struct {
	habits *failure.Regressions

	mu       sync.Mutex
	rules    []failure.Habit // the contents of the rules that judge images and tags
	sections map[string]bool // whether each section is in effect; nil before the first load
}

// validationRule takes the place of a rule's name for the section validation.
const validationRule = "validation"

func sectionHabit(key string) failure.Habit  { return failure.HabitOf("section", key) }
func newRuleHabit(name string) failure.Habit { return failure.HabitOf("new rule", name) }

// isNewRule reports whether a rule was added or changed within the last week.
func (f *formerSettings) isNewRule(name string) bool { return f.habits.HasWorked(newRuleHabit(name)) }

// HadSection reports whether a section of the configuration, such as auth, was in effect at an
// earlier start, however long ago.
func (h *Habits) HadSection(key string) bool { return h.regressions.Knows(sectionHabit(key)) }

func newFormerSettings(s *config.Settings, trust *signature.TrustStore, habits *failure.Regressions) *formerSettings {
	f := &formerSettings{habits: habits}
	f.load(s.Config, s, trust)
	return f
}

// load records the configuration of the start, with the policy and the keys that were last loaded.
func (f *formerSettings) load(c *config.Config, loaded *config.Settings, trust *signature.TrustStore) {
	p := loaded.Config.Policy
	byName := map[string]any{validationRule: c.Validation}
	for _, r := range p.Pull {
		byName[r.Name] = []any{byName[r.Name], r}
		if len(r.Signers) > 0 {
			byName[r.Name] = []any{byName[r.Name], trust.Digest()}
		}
	}
	for _, r := range p.Immutable {
		byName[r.Name] = []any{byName[r.Name], r} // Rules of different kinds can share a name.
	}
	f.mu.Lock()
	isFirstStart := f.sections == nil && !f.habits.HasWorked(sectionHabit("storage"))
	var rules []failure.Habit
	for name, digest := range config.Digests(byName) {
		rule := failure.HabitOf("rule", name, digest)
		rules = append(rules, rule)
		if !isFirstStart && !slices.Contains(f.rules, rule) && !f.habits.HasWorked(rule) {
			f.habits.Succeed(newRuleHabit(name), time.Now())
			f.habits.RulesChanged()
		}
	}
	f.rules = rules
	f.sections = map[string]bool{
		"auth":               c.Auth.Type() != "",
		"follow":             len(c.Follow) > 0,
		"http.tls":           c.HTTP.TLS.Certificate != "" || c.HTTP.TLS.LetsEncrypt.CacheFile != "",
		"http.tls.clientcas": len(c.HTTP.TLS.ClientCAs) > 0,
		"log.audit":          c.Log.Audit != "",
		"notifications":      len(c.Notifications.Endpoints) > 0,
		"policy.access":      loaded.Policy.Access != nil,
		"policy.immutable":   len(p.Immutable) > 0,
		"policy.pull":        len(p.Pull) > 0,
		"policy.quotas":      len(p.Quotas) > 0,
		"policy.retention":   len(p.Retention) > 0,
		"storage":            true,
	}
	f.mu.Unlock()
	f.renew()
}

// renew keeps the habits of the current settings from being forgotten or displaced.
func (f *formerSettings) renew() {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, rule := range f.rules {
		f.habits.Succeed(rule, now)
	}
	for key, isInEffect := range f.sections {
		if isInEffect {
			f.habits.Succeed(sectionHabit(key), now)
		}
	}
}

func (w *Watcher) formerSettingsProblems(context.Context) ([]problem.Problem, error) {
	return w.former.problems(), nil
}

// problems reports the sections that are no longer in effect. That may be deliberate, so it is only
// a notice.
func (f *formerSettings) problems() (list []problem.Problem) {
	f.mu.Lock()
	defer f.mu.Unlock()
	dropped := slices.DeleteFunc(slices.Sorted(maps.Keys(f.sections)), func(key string) bool {
		return f.sections[key] || !f.habits.HasWorked(sectionHabit(key))
	})
	if len(dropped) > 0 {
		list = append(list, sectionDropped.New("These sections were removed from the configuration: "+problem.Examples(dropped),
			"If that was a mistake, restore them. Otherwise, this notice ends within a week."))
	}
	return list
}
