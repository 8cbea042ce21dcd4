package pullrules

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/exceptions"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
)

var (
	willRefuse        = problem.Define("pull-rule-will-refuse", problem.Warning)
	servesUnscanned   = problem.Define("pull-rule-unscanned", problem.Warning)
	servesUnsupported = problem.Define("pull-rule-unsupported-system", problem.Warning)
	needsScans        = problem.Define("pull-rule-needs-scan", problem.Warning)
	pullsStuck        = problem.Define("pull-rule-blocking", problem.Warning)
	runningRefused    = problem.Define("running-image-refused", problem.Warning)
)

// findReason is the first step of a remedy. Without --config, check-access knows no rules.
const findReason = `For the reason, open the image's web page, or run "check-access USER IMAGE --config FILE" on the server. `

// Problems reports each pull rule that will soon refuse recently pulled images, or that would
// refuse them if it were enforced.
func (f Forecast) Problems() (list []problem.Problem) {
	for _, rule := range slices.Sorted(maps.Keys(f.Counts)) {
		if n := f.Counts[rule][Upcoming] + f.Counts[rule][Reported]; n > 0 {
			list = append(list, willRefuse.New(fmt.Sprintf("Recently pulled images that the pull rule %q will refuse within 14 days, or would if it were enforced: %d.", rule, n),
				"Sign or rebuild the images on the web page Refused pulls. "+
					"An exception tolerates an image until it expires, and the image counts here during the exception's last 14 days.").WithDeadline())
		}
	}
	return list
}

// UnscannedProblems reports the images that an enforced rule refuses or accepts only because they
// have no scan result, or accepts although the scanner does not support their system. See NeedScan
// for grace.
func (c *Checker) UnscannedProblems(ctx context.Context, grace time.Duration) (list []problem.Problem, _ error) {
	refused, err := c.NeedScan(ctx, grace)
	if err != nil {
		return nil, err
	}
	accepted, err := c.Unscanned(ctx)
	if err != nil {
		return nil, err
	}
	unsupported, err := c.Unsupported(ctx)
	if err != nil {
		return nil, err
	}
	add := func(kind problem.Kind, names []string, decision, remedy string) {
		if len(names) == 0 {
			return
		}
		count := fmt.Sprint(len(names))
		if len(names) == MaxUnscanned {
			count += " or more"
		}
		list = append(list, kind.New(fmt.Sprintf("images that a severity rule %s: %s, such as %s", decision, count, names[0]), remedy))
	}
	const runScan = `run "scan" for this registry. If an image cannot be scanned, delete it, or add its digest to the rule's exceptions`
	add(needsScans, refused, "refuses only because they have no scan result in this registry", runScan)
	add(servesUnscanned, accepted, "accepts only because they have no scan result in this registry", runScan)
	add(servesUnsupported, unsupported, "accepts only because of their age, although the scanner does not support their system",
		"new builds on such a system are refused, so use a supported base or another scanner. Then delete each old image, or add its digest to the rule's exceptions")
	return list, nil
}

// StuckPullProblems reports pulls that have been failing for the period grace, although the rules
// are probably not meant to stop them. See Checker.Record.
func (c *Checker) StuckPullProblems(ctx context.Context, grace time.Duration) (list []problem.Problem, err error) {
	stuck, err := c.stillStuck(ctx, grace)
	byStatus := make(map[Status][]string)
	for image, v := range stuck {
		byStatus[v.Status] = append(byStatus[v.Status], fmt.Sprintf("%s@%s (rule %q)", image.repository, image.digest, v.Rule))
	}
	add := func(status Status, cause, remedy string) {
		names := slices.Sorted(slices.Values(byStatus[status]))
		for _, name := range names {
			p := pullsStuck.New(cause+name, findReason+remedy).DismissiblePart(name, strings.Join(names, " "))
			if status == Refused {
				p = p.AsRefusal()
			}
			list = append(list, p)
		}
	}
	add(Undecided, "Pulls keep failing, because a pull rule has no verdict for: ",
		`If a scan is missing, start the scanner with "scan URL --every 10s", or read its log. Otherwise, replace or delete the image.`)
	add(Refused, "A pull rule now refuses an image that it has accepted before: ",
		"Scan or sign the image again if it is still trusted. If a key in the section signatures is wrong, correct it, and reload the registry.")
	return list, err
}

// ExceptionProblems reports that the approved exceptions are damaged. It returns an error if they
// cannot be read. In both cases, the rules are applied without them.
func (c *Checker) ExceptionProblems(ctx context.Context) ([]problem.Problem, error) {
	if !slices.ContainsFunc(c.config.Load().rules.Pull, func(r policy.PullRule) bool { return r.HasApprovers() }) {
		return nil, nil
	}
	stored, err := exceptions.Read(ctx, c.images)
	if err != nil {
		return nil, err
	}
	return stored.Problems(), nil
}

// RunningProblems reports the running images in list that a pull rule would refuse to serve.
func (c *Checker) RunningProblems(ctx context.Context, list []running.Image) ([]problem.Problem, error) {
	refused, err := c.refusedImages(ctx, list)
	if err != nil {
		return nil, err
	}
	if len(refused) == 0 {
		return nil, nil
	}
	return []problem.Problem{runningRefused.New("Pull rules refuse running images, so their containers cannot start on another host: "+problem.Examples(refused),
		findReason+`Then sign or replace the image, or add an exception to the rule. Its approvers can use "exception add".`)}, nil
}

// refusedImages describes each image in list that a pull rule would refuse to serve, assuming that
// the client is not exempt from the rule.
func (c *Checker) refusedImages(ctx context.Context, list []running.Image) (refused []string, err error) {
	rules := c.images.Rules()
	for _, image := range list {
		if len(rules.PullRules(image.Repository)) == 0 {
			continue
		}
		pull := Pull{Repository: image.Repository}
		if strings.Contains(image.Reference, ":") {
			pull.Manifest, err = c.images.Manifest(ctx, image.Repository, digest.Digest(image.Reference))
		} else {
			pull.Tag = image.Reference
			pull.Manifest, err = c.images.Tagged(ctx, image.Repository, image.Reference)
		}
		if errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrTagUnknown) {
			continue
		}
		if err != nil {
			return nil, err
		}
		violations := c.Check(ctx, pull)
		switch {
		case len(violations) == 0:
		case violations[0].Err != nil:
			return nil, violations[0].Err
		case violations[0].Refuses():
			refused = append(refused, fmt.Sprintf("%s (rule %q)", image, violations[0].Rule))
		}
	}
	return refused, nil
}
