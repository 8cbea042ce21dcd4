package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
)

// Tag describes a tag of a repository, as the input for evaluating retention rules.
type Tag struct {
	Name   string
	Image  string    // identifies the manifest that the tag points to
	Pushed time.Time // the time of the last push, even if that push did not change the tag
	// Imported is when the tag arrived from another registry, or zero. Periods count from no
	// earlier than this time, but only Pushed determines the order of tags.
	Imported time.Time
	// IsMisdated means that the tag was pushed at an unknown time before Pushed. It therefore does
	// not count as newer than any other tag.
	IsMisdated bool
	// OverBudget lists the rules whose Bytes the tag's image exceeds. Any other rule with Bytes
	// keeps the tag.
	OverBudget []*Retention
}

// Expired is a tag that the retention rules have selected for deletion. A recent pull may still
// save the tag, so the caller must check the field Pulled before deleting it.
type Expired struct {
	Tag
	// Pulled is the period within which a pull saves the tag: the tag must be kept if its manifest
	// was last pulled less than this long ago. Zero means that the tag expires regardless of pulls.
	Pulled time.Duration
	// KeptUntil is the end of the periods that count from the tag's push or arrival.
	KeptUntil time.Time
	Rule      string // the names of the retention rules that apply to the tag
	Why       string
}

// NewestFirst returns a copy of the tags, in the order in which rules rank them.
func NewestFirst(tags []Tag) []Tag {
	return slices.SortedFunc(slices.Values(tags), func(a, b Tag) int {
		return cmp.Or(b.Pushed.Compare(a.Pushed), strings.Compare(b.Name, a.Name))
	})
}

// Expire returns the tags of a repository that the rules do not keep at the given time, oldest
// first. It does not know when the tags were last pulled, so the caller must check Expired.Pulled.
func Expire(rules []*Retention, tags []Tag, now time.Time) (expired []Expired) {
	seen := make([]int, len(rules)) // for each rule, the number of tags so far to which it applies
	// imageRanks[i] maps an image to its rank under rule i, where 1 is the newest image. Only
	// images with a tag that the rule applies to are ranked.
	imageRanks := make([]map[string]int, len(rules))
	for i := range imageRanks {
		imageRanks[i] = make(map[string]int)
	}
	for _, t := range NewestFirst(tags) {
		var pulled, longest time.Duration
		var names, why []string
		kept := false
		age := min(now.Sub(t.Pushed), now.Sub(t.Imported))
		for i, r := range rules {
			if !r.AppliesTo(t.Name) {
				continue
			}
			tagRank := seen[i] + 1
			imageRank := cmp.Or(imageRanks[i][t.Image], len(imageRanks[i])+1)
			if !t.IsMisdated {
				seen[i] = tagRank
				imageRanks[i][t.Image] = imageRank
			}
			// A push also counts as a pull, so it keeps the tag for the longer of the two periods.
			period := max(r.Pushed, r.Pulled)
			fits := r.Bytes > 0 && !slices.Contains(t.OverBudget, r)
			isRecent := period > 0 && age < period
			kept = kept || tagRank <= r.Newest || imageRank <= r.NewestImages || isRecent || fits
			pulled = max(pulled, r.Pulled)
			longest = max(longest, period)
			names, why = append(names, r.Name), append(why, r.reason(tagRank, imageRank, age))
		}
		if len(names) > 0 && !kept {
			expired = append(expired, Expired{
				Tag: t, Pulled: pulled, KeptUntil: now.Add(longest - age), Rule: strings.Join(names, ", "), Why: strings.Join(why, "; "),
			})
		}
	}
	slices.Reverse(expired)
	return expired
}

// IsTooYoung reports whether Expire returns the same with and without a tag of at most the given
// age, because a rule keeps it, and no rule ranks it among other tags.
func IsTooYoung(rules []*Retention, tag string, age time.Duration) bool {
	ranks := func(r *Retention) bool { return (r.Newest > 0 || r.NewestImages > 0) && r.AppliesTo(tag) }
	return IsKeptByAge(rules, tag, age) && !slices.ContainsFunc(rules, ranks)
}

// IsKeptByAge reports whether the period of a rule keeps a tag of at most the given age.
func IsKeptByAge(rules []*Retention, tag string, age time.Duration) bool {
	return slices.ContainsFunc(rules, func(r *Retention) bool { return age < max(r.Pushed, r.Pulled) && r.AppliesTo(tag) })
}

// reason explains why the rule does not keep a tag. tagRank is the tag's position among the tags
// that the rule applies to, where 1 is the newest. imageRank is the position of the tag's image,
// counted in the same way.
func (r *Retention) reason(tagRank, imageRank int, age time.Duration) string {
	var why []string
	if r.Newest > 0 {
		why = append(why, tooManyNewer("tag", tagRank-1, r.Newest))
	}
	if r.NewestImages > 0 {
		why = append(why, tooManyNewer("image", imageRank-1, r.NewestImages))
	}
	if r.Pushed > 0 {
		why = append(why, fmt.Sprintf("pushed %s ago, the limit is %s", Days(age), Days(r.Pushed)))
	}
	if r.Pulled > 0 {
		why = append(why, fmt.Sprintf("not pulled for %s", Days(r.Pulled)))
	}
	if r.Bytes > 0 {
		why = append(why, r.BudgetReason())
	}
	return strings.Join(why, ", ")
}

// BudgetReason explains why Bytes does not keep an image.
func (r *Retention) BudgetReason() string {
	return "other images fill the budget of " + humanize.IBytes(uint64(r.Bytes))
}

// tooManyNewer returns a reason such as "3 newer tags, 2 are kept".
func tooManyNewer(noun string, newer, kept int) string {
	verb := "are"
	if kept == 1 {
		verb = "is"
	}
	if newer != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d newer %s, %d %s kept", newer, noun, kept, verb)
}

// Untagged returns the rule that expires untagged manifests, or nil if no rule does. If there are
// several, it returns the rule with the longest period.
func Untagged(rules []*Retention) (rule *Retention) {
	for _, r := range rules {
		if r.Untagged > 0 && (rule == nil || r.Untagged > rule.Untagged) {
			rule = r
		}
	}
	return rule
}

// DigestTagged reports whether any rule sets DigestTagged. The period is still that of Untagged.
func DigestTagged(rules []*Retention) bool {
	return slices.ContainsFunc(rules, func(r *Retention) bool { return r.DigestTagged && r.Untagged > 0 })
}

// Days formats a duration in days, hours or smaller units, depending on its length.
func Days(d time.Duration) string {
	switch days := d / (24 * time.Hour); {
	case days >= 2:
		return fmt.Sprintf("%d days", days)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return d.Round(time.Second).String()
}
