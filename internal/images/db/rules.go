package db

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// SetRules replaces the policies for subsequent operations, but keeps the rules of teams.
// Registries on the same storage should have the same rules: each registry enforces only its own.
func (db *DB) SetRules(rules *policy.Rules) {
	db.settingRules.Lock()
	defer db.settingRules.Unlock()
	old := db.Rules()
	merged := rules.WithTeams(old.OfTeams())
	db.rules.Store(merged)
	if !slices.EqualFunc(quotasOf(old), quotasOf(rules), func(a, b policy.Quota) bool { return reflect.DeepEqual(a, b) }) {
		db.quotaChanges.Add(1)
		loop.Wake(db.quotasChanged)
	}
}

// SetTeamRules replaces the immutability rules of teams.
func (db *DB) SetTeamRules(p *policy.TeamProtections) {
	db.settingRules.Lock()
	defer db.settingRules.Unlock()
	db.rules.Store(db.Rules().WithTeams(p))
}

// Rules returns the policies; nil if there are none.
func (db *DB) Rules() *policy.Rules { return db.rules.Load() }

func quotasOf(rules *policy.Rules) []policy.Quota {
	if rules == nil {
		return nil
	}
	return rules.Quotas
}

// PolicyError means that a policy forbids a request. It wraps ErrDenied.
type PolicyError struct {
	Rule    string
	Message string
	Kept    bool // the rule has refused a deletion, rather than a push
	Blocked bool // a block has refused the image
	// QuotaFull is true if a quota has refused a push that would fit if the quota were empty.
	QuotaFull bool
	// Scope is the repository, or the prefix with a trailing slash, whose quota has refused a push.
	// It is empty for other rules.
	Scope string
}

func (e *PolicyError) Error() string { return e.Message }

func (e *PolicyError) Unwrap() error { return ErrDenied }

// Is makes the refusal of a block match ErrBlocked.
func (e *PolicyError) Is(target error) bool { return e.Blocked && target == ErrBlocked }

// ruleActorPrefix begins the user name that is recorded for a retention rule. It cannot collide
// with the names of real users, which have no parentheses.
const ruleActorPrefix = "(rule "

// RuleActor returns the user name that tag histories record for deletions by a retention rule.
func RuleActor(rule string) string { return ruleActorPrefix + rule + ")" }

// IsRuleActor reports whether a user name stands for a retention rule (see RuleActor).
func IsRuleActor(user string) bool { return strings.HasPrefix(user, ruleActorPrefix) }

// MarkExpired returns a copy of a manifest's record, marked as deleted by a retention rule.
func MarkExpired(rec *format.Record) *format.Record {
	marked := *rec
	marked.Attrs = map[string][]byte{attrExpired: {1}}
	maps.Copy(marked.Attrs, rec.Attrs)
	return &marked
}

// Expired reports whether a manifest was deleted by a retention rule and can still be restored.
func Expired(rec *format.Record) bool { return Restorable(rec) && rec.Attrs[attrExpired] != nil }
