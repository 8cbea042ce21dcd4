package web

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// TeamRule describes a rule of the configuration, as far as it applies to a team.
//
// It names no client, and no repository outside the team.
type TeamRule struct {
	Kind         string   `json:"kind"` // it is immutable, retention, pull, or quota
	Name         string   `json:"name"`
	Repositories []string `json:"repositories"` // patterns within the team's namespace
	Effect       string   `json:"effect"`       // sentences for people
}

// rulesWithin returns the rules that restrict repositories in a namespace.
func rulesWithin(rules *policy.Rules, namespace string) (list []TeamRule) {
	add := func(kind, name string, repositories policy.Patterns, effect string) {
		if within := repositories.Within(namespace); len(within) > 0 {
			list = append(list, TeamRule{Kind: kind, Name: name, Repositories: within, Effect: effect})
		}
	}
	for _, r := range rules.Immutable {
		add("immutable", r.Name, r.Repositories, fmt.Sprintf("Nobody can move or delete %s.", describeTags(r.Tags, r.Except)))
	}
	for _, r := range rules.Retention {
		add("retention", r.Name, r.Repositories, retentionEffect(&r))
	}
	for _, r := range rules.Pull {
		add("pull", r.Name, r.Repositories, pullEffect(&r))
	}
	for _, q := range rules.Quotas {
		// The page shows the quotas of the whole namespace with their usage instead.
		if q.Prefix == "" || strings.HasPrefix(q.Prefix, namespace+"/") {
			add("quota", q.Name, q.Patterns(), quotaEffect(&q))
		}
	}
	return list
}

func quoteAll(patterns []string) string { return "“" + strings.Join(patterns, "”, “") + "”" }

func describeTags(tags, except policy.Patterns) string {
	text := "the tags " + quoteAll(tags)
	if len(tags) == 1 && strings.Trim(tags[0], "*") == "" {
		text = "any tag"
	}
	if len(except) > 0 {
		text += " (except " + quoteAll(except) + ")"
	}
	return text
}

func retentionEffect(r *policy.Retention) string {
	var kept, sentences []string
	if r.Newest > 0 {
		kept = append(kept, "the newest "+many(r.Newest, "tag"))
	}
	if r.NewestImages > 0 {
		kept = append(kept, "the newest "+many(r.NewestImages, "image"))
	}
	if r.Pushed > 0 {
		kept = append(kept, "tags pushed within "+policy.Days(r.Pushed))
	}
	if r.Pulled > 0 {
		kept = append(kept, "tags pushed or pulled within "+policy.Days(r.Pulled))
	}
	if r.HasBudget() {
		kept = append(kept, "the most recently used images that fit into the rule's budget of "+humanize.IBytes(uint64(r.Bytes)))
	}
	if r.OfTags() {
		sentences = append(sentences, fmt.Sprintf("Deletes %s, but keeps %s.", describeTags(r.Tags, r.Except), english.OxfordWordSeries(kept, "and")))
	}
	if r.Untagged > 0 {
		sentences = append(sentences, fmt.Sprintf("Deletes untagged images after %s.", policy.Days(r.Untagged)))
		if r.DigestTagged {
			sentences = append(sentences, "That includes images that have lost all tags but sha256-HEX.")
		}
	}
	return strings.Join(sentences, " ")
}

func pullEffect(r *policy.PullRule) string {
	var faults []string
	if len(r.Signers) > 0 {
		faults = append(faults, "are not signed by "+english.OxfordWordSeries(r.Signers, "or"))
	}
	if r.LimitsSeverity() {
		fix := "with a fix"
		if r.Grace > 0 {
			fix = "whose fix has been known for " + policy.Days(r.Grace)
		}
		faults = append(faults, fmt.Sprintf("have a vulnerability of at least %s severity %s", r.Severity, fix))
	}
	if r.MaxScanAge > 0 {
		faults = append(faults, "were not scanned within "+policy.Days(r.MaxScanAge))
	} else if r.RequireScan {
		faults = append(faults, "were never scanned")
	}
	verb := "Reports"
	if r.Enforce {
		verb = "Refuses"
	}
	return fmt.Sprintf("%s pulls of images that %s.", verb, english.OxfordWordSeries(faults, "or"))
}

func quotaEffect(q *policy.Quota) string {
	var limits []string
	if q.Bytes > 0 {
		limits = append(limits, humanize.IBytes(uint64(q.Bytes)))
	}
	if q.Tags > 0 {
		limits = append(limits, many(int(q.Tags), "tag"))
	}
	scope := "these repositories together"
	switch {
	case q.Prefix == "":
		scope = "each repository"
	case policy.IsHome(q.Prefix):
		scope = "each namespace"
	}
	return fmt.Sprintf("Limits %s to %s.", scope, strings.Join(limits, " and "))
}
