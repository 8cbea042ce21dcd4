package plan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

func (c *comparison) pullRulesDiffer() bool {
	return !reflect.DeepEqual(c.current.rules.Pull, c.proposed.rules.Pull) || c.keysDiffer()
}

func (c *comparison) keysDiffer() bool {
	return len(c.unknownSigners) > 0 || c.current.trust.Digest() != c.proposed.trust.Digest()
}

// approversMayDiffer reports whether the lists of approvers have changed, or the groups that they
// may name.
func (c *comparison) approversMayDiffer() bool {
	before, after := approversOf(c.current.rules), approversOf(c.proposed.rules)
	return !reflect.DeepEqual(before, after) || len(after) > 0 && c.accessDiffers
}

func approversOf(rules *policy.Rules) map[string][]string {
	byRule := make(map[string][]string)
	for _, rule := range rules.Pull {
		if rule.HasApprovers() {
			byRule[rule.Name] = rule.Approvers
		}
	}
	return byRule
}

// comparePulls compares the verdicts on the images that run or were pulled recently.
func (c *comparison) comparePulls(ctx context.Context) error {
	if c.pullRulesDiffer() && len(c.proposed.rules.Pull) > 0 {
		c.notChecked("pulls of images that do not run, and were not pulled in the last " + policy.Days(pullrules.Recently))
	}
	hasExemptions := slices.ContainsFunc(c.current.rules.Pull, func(rule policy.PullRule) bool { return len(rule.Exempt) > 0 })
	if hasExemptions && c.pullRulesDiffer() {
		c.noteUnknownUsers() // They may lose an exemption.
	}
	if c.approversMayDiffer() {
		c.notChecked("who may approve exceptions to pull rules")
	}
	environments, err := running.Read(ctx, c.Images)
	if err != nil {
		return err
	}
	// The access rules and their groups decide who is exempt.
	allDiffer := c.keysDiffer() || c.accessDiffers
	privileged := filter(c.clients, func(client client) bool {
		return slices.ContainsFunc(client.logins, func(l login) bool {
			return c.current.rules.Privilege(l.User) != "" || c.proposed.rules.Privilege(l.User) != ""
		})
	})
	return c.eachRepository(ctx, func(repository string) error {
		before, after := c.current.rules.PullRules(repository), c.proposed.rules.PullRules(repository)
		isAffected := !reflect.DeepEqual(before, after) || allDiffer && len(after) > 0
		if !isAffected || !c.haveKeysFor(after) {
			return nil
		}
		return c.compareImages(ctx, repository, environments, privileged)
	})
}

func (c *comparison) haveKeysFor(rules []*policy.PullRule) bool {
	for _, rule := range rules {
		for _, signer := range rule.Signers {
			if slices.Contains(c.unknownSigners, signer) {
				c.gap(fmt.Sprintf("pulls in the repositories of rule %q, because neither the registry nor this machine has the files of the signer %q", rule.Name, signer))
				return false
			}
		}
	}
	return true
}

// imageChange is a changed verdict on a manifest.
type imageChange struct {
	effect       Effect
	rule, client string
}

func (c *comparison) compareImages(ctx context.Context, repository string, environments *running.List, privileged []client) error {
	inUse, err := environments.Images(ctx, repository)
	if err != nil {
		return err
	}
	pulled, err := c.Images.PulledSince(ctx, repository, c.Images.Now().Add(-pullrules.Recently))
	if err != nil {
		return err
	}
	digests := slices.AppendSeq(slices.Collect(maps.Keys(inUse)), maps.Keys(pulled))
	slices.Sort(digests)
	digests = slices.Compact(digests)

	reasons := make(map[digest.Digest]map[imageChange]string)
	parents := make(map[digest.Digest][]digest.Digest)
	for _, d := range digests {
		m, err := c.Images.Manifest(ctx, repository, d)
		if errors.Is(err, images.ErrManifestUnknown) {
			continue
		}
		if err != nil {
			return err
		}
		reasons[d], err = c.compareImage(ctx, pullrules.Pull{Repository: repository, Manifest: m, Within: pullrules.Notice}, privileged)
		if err != nil {
			return err
		}
		for _, child := range m.Document().Manifests {
			parents[child.Digest] = append(parents[child.Digest], d)
		}
	}

	for _, d := range filter(digests, func(d digest.Digest) bool { return len(reasons[d]) > 0 }) {
		tags, err := c.Images.CurrentTags(ctx, repository, d)
		if err != nil {
			return err
		}
		name := nameOf(repository, bestTag(environments, repository, tags), d)
		for change, reason := range reasons[d] {
			// To users, an index and the images of its platforms are one image.
			hasChange := func(parent digest.Digest) bool { return reasons[parent][change] != "" }
			if len(tags) == 0 && slices.ContainsFunc(parents[d], hasChange) {
				continue
			}
			s := Subject{Effect: change.effect, Rule: change.rule, Client: change.client, Running: len(inUse[d]) > 0, Unit: Image}
			c.add(s, repository, Item{Name: name, Digest: d, Reason: reason, Environments: inUse[d]})
		}
	}
	return nil
}

// compareImage returns the changed verdicts on an image, each with its reason.
func (c *comparison) compareImage(ctx context.Context, pull pullrules.Pull, privileged []client) (map[imageChange]string, error) {
	var reasons map[imageChange]string
	compare := func(name string, l login) (staysRefused bool, err error) {
		before, err := c.current.verdict(ctx, pull, l)
		if err != nil {
			return false, err
		}
		after, err := c.proposed.verdict(ctx, pull, l)
		if effect, cause := difference(before, after); effect != "" {
			if reasons == nil {
				reasons = make(map[imageChange]string)
			}
			reasons[imageChange{effect, cause.Rule, name}] = reasonOf(cause)
		}
		return before.Refuses() && after.Refuses(), err
	}
	staysRefused, err := compare("", login{})
	if err != nil {
		return reasons, err
	}
	if !staysRefused {
		return reasons, nil
	}
	// Nothing changes for ordinary clients, but a client may lose or gain an exemption.
	for _, client := range privileged {
		for _, l := range client.logins {
			if !c.current.may(l, pull.Repository, policy.Pull) || !c.proposed.may(l, pull.Repository, policy.Pull) {
				continue
			}
			if _, err := compare(client.name, l); err != nil {
				return nil, err
			}
		}
	}
	return reasons, nil
}

// verdict returns the most severe violation of a pull with a login, or the zero value if there is
// none.
func (s *side) verdict(ctx context.Context, pull pullrules.Pull, l login) (worst pullrules.Violation, err error) {
	pull.User = l.User
	pull.MayScan = s.rules.Access.HasScanners() && s.may(l, pull.Repository, policy.Scan)
	violations := s.checker.Check(ctx, pull)
	for _, v := range violations {
		if v.Err != nil {
			return worst, v.Err
		}
	}
	if len(violations) > 0 {
		worst = violations[0]
	}
	return worst, nil
}

// difference returns the effect of a changed verdict with the violation that explains it, or "".
func difference(before, after pullrules.Violation) (Effect, pullrules.Violation) {
	switch {
	case before.Refuses() && after.Refuses():
	case after.Refuses():
		return Refuses, after
	case before.Refuses():
		return Accepts, before
	case after.Status == pullrules.Upcoming && (before.Status != pullrules.Upcoming || after.From.Before(before.From)):
		return WillRefuse, after
	case after.Status == pullrules.Reported && before.Status == "":
		return Reports, after
	}
	return "", after
}

func reasonOf(v pullrules.Violation) string {
	if v.From.IsZero() {
		return v.Reason
	}
	return fmt.Sprintf("from %s: %s", v.From.Format(time.DateOnly), v.Reason)
}

// bestTag returns the tag under which users know an image, or "" if it has none.
func bestTag(environments *running.List, repository string, tags []string) string {
	if len(tags) == 0 {
		return ""
	}
	i := slices.IndexFunc(tags, func(tag string) bool { return len(environments.Where(repository, tag)) > 0 })
	return tags[max(i, 0)]
}

// nameOf returns the name of an image, with its digest if tag is "".
func nameOf(repository, tag string, d digest.Digest) string {
	if tag == "" {
		return repository + "@" + string(d)
	}
	return repository + ":" + tag
}
