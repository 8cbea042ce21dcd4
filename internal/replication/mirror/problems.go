package mirror

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

var (
	delayDamaged       = problem.Define("mirror-delay-damaged", problem.Critical)
	delayIncomplete    = problem.Define("mirror-delay-image-missing", problem.Warning)
	delayBypassed      = problem.Define("mirror-delay-bypassed", problem.Notice)
	imageVanished      = problem.Define("mirror-image-vanished", problem.Notice)
	imageRefused       = problem.Define("mirror-image-refused", problem.Warning)
	tagHeld            = problem.Define("mirror-tag-held", problem.Notice)
	upstreamFailing    = problem.Define("mirror-upstream-failing", problem.Warning)
	runningUnavailable = problem.Define("running-image-unavailable", problem.Critical)
)

// UpstreamProblems reports an upstream registry that has served no tag, or has answered no
// anonymous check, for the period grace, and still fails when it is tested.
func (m *Mirror) UpstreamProblems(ctx context.Context, grace time.Duration) []problem.Problem {
	err := m.outage(ctx, grace)
	if err == nil {
		return m.anonymousProblems(ctx, grace)
	}
	failed, isFailure := errors.AsType[*remote.Error](err)
	remedy := "Check that registry, the network, and the mirror's url and login."
	if isFailure && failed.IsProxyFailure() {
		remedy = "Check the proxy, and the variables HTTPS_PROXY, HTTP_PROXY, and NO_PROXY."
	}
	p := upstreamFailing.New("The cache gets no new images and serves outdated tags, because "+m.describeOutage(err), remedy+" The log has the error.")
	if isFailure && failed.IsFinal() {
		p = p.Dismissible(m.up.URL.Host) // The failure may concern only the tested images.
	}
	return []problem.Problem{p}
}

func (m *Mirror) anonymousProblems(ctx context.Context, grace time.Duration) []problem.Problem {
	err := m.anonymousOutage(ctx, grace)
	if err == nil {
		return nil
	}
	return []problem.Problem{upstreamFailing.New(
		"The cache cannot check without its login which repositories are public, so it refuses their new images and serves outdated tags: "+m.describeOutage(err),
		`Check that registry and its limits for anonymous clients. The repositories that "private" lists need no such check.`)}
}

// describeOutage explains the result of outage. The error itself can name a repository that a
// client has chosen.
func (m *Mirror) describeOutage(err error) string {
	failed, isFailure := errors.AsType[*remote.Error](err)
	if !isFailure {
		return "the address " + m.up.URL.Host + " does not lead to a registry"
	}
	status := *failed
	status.Refusal = ""
	_, cause, _ := status.Failure()
	return cause
}

// Outage says why an upstream registry serves nothing, or returns "". It tests the registry only if
// the last request for a tag has failed.
func (r *Registries) Outage(ctx context.Context, upstream string) string {
	m, _ := r.find(ctx, upstream+"/")
	if err := m.outage(ctx, 0); err != nil {
		return m.describeOutage(err)
	}
	return ""
}

// UpstreamProblems returns the results of Mirror.UpstreamProblems for all upstream registries.
func (r *Registries) UpstreamProblems(ctx context.Context, grace time.Duration) []problem.Problem {
	lists := make([][]problem.Problem, len(r.mirrors))
	var tests sync.WaitGroup
	for i, m := range r.mirrors {
		tests.Go(func() { lists[i] = m.UpstreamProblems(ctx, grace) })
	}
	tests.Wait()
	return slices.Concat(lists...)
}

// LossNotices reports the losses of a cache of a single registry.
func (m *Mirror) LossNotices(ctx context.Context) ([]problem.Problem, error) {
	list, _, err := m.storedLosses(ctx)
	return lossNotices(list, `save it with "export DIRECTORY REPOSITORY", and "import" it into a registry that accepts pushes.`), err
}

// LossNotices reports the losses of all upstream registries.
func (r *Registries) LossNotices(ctx context.Context) ([]problem.Problem, error) {
	list, _, err := r.mirrors[0].storedLosses(ctx)
	return lossNotices(list, `see on the page Cache whether it is complete and protected from eviction, which mirror.images ensures after a restart. To make it a local image with the same digest, `+
		`run "export DIRECTORY REPOSITORY", and then "import DIRECTORY/REPOSITORY NEW-NAME" in a registry that accepts pushes.`), err
}

// lossNotices describes losses. howToKeep completes a sentence about a vanished image.
func lossNotices(list []Loss, howToKeep string) (notices []problem.Problem) {
	var vanished, removed []string
	for _, loss := range list {
		if loss.IsRemoved {
			removed = append(removed, images.Name(loss.Image.Repository, "", loss.Image.Digest))
		} else {
			vanished = append(vanished, images.Name(loss.Image.Repository, loss.Image.Tag, ""))
		}
	}
	if len(vanished) > 0 {
		notices = append(notices, imageVanished.New("Tags have vanished upstream, so the cache may hold their last copy: "+problem.Examples(vanished),
			"A withdrawn image can be malicious. If you need one, "+howToKeep))
	}
	if len(removed) > 0 {
		notices = append(notices, imageRefused.New("The cache has removed images that upstream now refuses: "+problem.Examples(removed),
			`The log has upstream's reason. If you need an image, run "undelete IMAGE" and "export DIRECTORY REPOSITORY" before its next pull removes it again.`))
	}
	return notices
}

// StorageProblems reports a damaged list of delayed tags, which concerns all registries that share
// the storage.
func (r *Registries) StorageProblems(ctx context.Context) ([]problem.Problem, error) {
	for _, m := range r.mirrors {
		if m.opt.Delay == 0 {
			continue
		}
		damaged, err := m.delayed.Damaged(ctx)
		if err != nil {
			return nil, err
		}
		if damaged {
			return []problem.Problem{delayDamaged.New("The list of delayed tags is damaged, so pulls of tags that are neither in that list nor cached fail.",
				`Run "repair". If the problem remains, run "repair --accept-loss", after which such tags count as new and are served without a delay. `+
					`To allow only one tag, run "mirror release IMAGE".`)}, nil
		}
	}
	return nil, nil
}

// PullProblems reports the delayed tags whose pulls this process has had to refuse.
func (r *Registries) PullProblems(ctx context.Context) ([]problem.Problem, error) {
	var names []string
	for _, m := range r.mirrors {
		if m.opt.Delay == 0 || m.incomplete.IsEmpty() {
			continue
		}
		tags, err := m.delayed.Waiting(ctx, m.opt.Name+"/")
		if err != nil {
			return nil, err
		}
		for _, t := range tags {
			if m.isIncomplete(ctx, t) {
				names = append(names, t.Repository+":"+t.Name)
			}
		}
	}
	if len(names) == 0 {
		return nil, nil
	}
	cause := fmt.Sprintf("Pulls of the delayed tag %s are refused, because the upstream registry has deleted its previous image, "+
		"which is not cached for every requested platform.", names[0])
	if len(names) > 1 {
		cause += fmt.Sprintf(" In all, %d tags are affected.", len(names))
	}
	remedy := fmt.Sprintf(`Check the tag's new image, and run "mirror release %s". Otherwise, pulls work again once a newer image is served.`, names[0])
	return []problem.Problem{delayIncomplete.New(cause, remedy)}, nil
}

// BypassNotices reports access rules that make nodes bypass the delay of a mirrored registry. It is
// for a registry that has a delay, on a server that has logins.
func BypassNotices(rules *policy.Access, registry string) []problem.Problem {
	if allowsAnonymousPulls(rules, registry) {
		return nil
	}
	return []problem.Problem{delayBypassed.New(
		fmt.Sprintf("Pulls of %s need a login. Without one, containerd falls back to the upstream registry, and bypasses the delay.", registry),
		fmt.Sprintf("Grant pull for %s/** to anonymous, or block the nodes' access to the upstream registry.", registry))}
}

// allowsAnonymousPulls reports whether anonymous clients may pull any repository of a mirrored
// registry.
func allowsAnonymousPulls(rules *policy.Access, registry string) bool {
	if rules == nil {
		return false
	}
	samples := []string{path.Join(registry, "library", "image")}
	for _, rule := range rules.Rules {
		for _, pattern := range rule.Repositories {
			if strings.HasPrefix(pattern, registry+"/") {
				samples = append(samples, strings.ReplaceAll(pattern, "*", "x"))
			}
		}
	}
	return slices.ContainsFunc(samples, func(repository string) bool {
		_, allowed := rules.Allows(policy.User{}, repository, policy.Pull)
		return allowed
	})
}

// RunningProblems reports the images in list that the cache would fail to serve. list holds the
// mirrored images of l.
func RunningProblems(ctx context.Context, cache Prober, l *running.List, list []running.Image) ([]problem.Problem, error) {
	unavailable, err := unavailableImages(ctx, cache, l, list)
	if err != nil {
		return nil, err
	}
	if len(unavailable) == 0 {
		return nil, nil
	}
	return []problem.Problem{runningUnavailable.New("The cache cannot serve running images, so their containers cannot start on another host: "+problem.Examples(unavailable),
		`Deploy another image and report again. Alternatively, run "mirror unblock IMAGE" or "block rm DIGEST" if a block is a mistake, or make the upstream registry serve the image again.`)}, nil
}

// probeBudget limits how long one check starts requests to upstream registries. Successes are
// cached, so the next check continues with the remaining images.
const probeBudget = 5 * time.Second

// unavailableImages describes the images in list that the cache would fail to serve. It asks
// upstream only about images that have left the cache, because the nodes may pull any others from
// upstream directly.
func unavailableImages(ctx context.Context, cache Prober, l *running.List, list []running.Image) (unavailable []string, err error) {
	missing, err := l.FindMissing(ctx, list)
	if err != nil {
		return nil, err
	}
	hasLeft := make(map[string]bool)
	for _, m := range missing {
		hasLeft[m.Image] = m.Existed
	}
	started := time.Now()
	for _, image := range list {
		tag, d := image.Split()
		wanted := images.ImageRef{Repository: image.Repository, Tag: tag, Digest: d}
		failure := cache.CheckBlocked(ctx, wanted)
		if failure == nil && hasLeft[image.String()] && time.Since(started) < probeBudget {
			failure = cache.CheckUpstream(ctx, wanted)
		}
		if failure != nil {
			unavailable = append(unavailable, fmt.Sprintf("%s (%.150s)", image, failure))
		}
	}
	return unavailable, ctx.Err()
}
