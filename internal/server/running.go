package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/backend/cluster"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/running"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/server/web"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
)

var (
	runningDamaged     = problem.Define("running-list-damaged", problem.Warning)
	runningStale       = problem.Define("running-list-stale", problem.Warning)
	runningUnconfirmed = problem.Define("running-list-unconfirmed", problem.Warning)
	runningDeleted     = problem.Define("running-image-deleted", problem.Critical)
	runningLost        = problem.Define("running-image-lost", problem.Critical)
	runningUnavailable = problem.Define("running-image-unavailable", problem.Critical)
	runningUnknown     = problem.Define("running-image-unknown", problem.Notice)
	runningRefused     = problem.Define("running-image-refused", problem.Warning)
)

// runningOptions returns the options for the HTTP endpoints through which clients report which
// images are running in an environment, such as a Kubernetes cluster.
func (s *Server) runningOptions(parts hostParts) web.RunningOptions {
	opt := web.RunningOptions{Store: s.host.store, Hosts: slices.Concat(s.config.HTTP.TLS.LetsEncrypt.Hosts, s.settings.Storage.Hosts)}
	if parts.url != nil {
		opt.Hosts = append(opt.Hosts, parts.url.Host)
	}
	if s.host.registries != nil || s.host.proxy != nil {
		opt.Mirrored = s.host.mirroredRepository
	}
	if s.storage.Cluster != nil {
		opt.MixedVersions = func(ctx context.Context) bool {
			problems, _ := s.storage.Cluster.Check(ctx, s.version, false)
			return slices.ContainsFunc(problems, cluster.IsAboutVersions)
		}
	}
	return opt
}

// mirroredRepository returns the name under which the pull-through cache stores a repository, or ""
// if the repository is not mirrored. For example, the upstream "docker.io" and the path "alpine"
// yield "docker.io/library/alpine". If upstream is empty, path is resolved like the repository name
// in a pull from this registry.
func (h *host) mirroredRepository(ctx context.Context, upstream, path string) string {
	if h.proxy != nil {
		if _, isUpstream := h.proxy.Namespace(ctx, upstream); upstream != "" && !isUpstream {
			return ""
		}
		name, _ := h.proxy.Mirrored(path) // never fails
		return name
	}
	known := h.registries != nil
	if known && upstream != "" {
		ctx, known = h.registries.Namespace(ctx, upstream)
	}
	if !known {
		return ""
	}
	name, _ := h.registries.Mirrored(h.registries.FullName(ctx, path)) // "" unless it is mirrored
	return name
}

// runningProblems checks the lists of running images. Clients send one such list for each
// environment, such as a Kubernetes cluster. runningProblems reports the lists that are out of date
// or have shrunk suspiciously. It also reports the running images whose next pull would fail.
func (s *Server) runningProblems(ctx context.Context) (list []problem.Problem, err error) {
	l, err := running.Read(ctx, s.host.store)
	switch {
	case err != nil:
		return nil, err
	case l.Damaged():
		return []problem.Problem{runningDamaged.New("The list of running images is damaged, so retention and the cache delete nothing.",
			`Run "scrub". If the problem remains, report every environment again, and then run "fsck --repair", which keeps only the readable entries.`)}, nil
	case l.Empty():
		return nil, nil
	}
	var stale, unconfirmed []string
	for _, e := range l.Environments() {
		if e.Stale {
			stale = append(stale, fmt.Sprintf("%q for %s", e.Name, problem.Elapsed(e.Reported)))
		}
		if e.Unconfirmed > 0 {
			unconfirmed = append(unconfirmed, fmt.Sprintf("%d in %q", e.Unconfirmed, e.Name))
		}
	}
	if len(stale) > 0 {
		list = append(list, runningStale.New("Environments have not been reported, so their newer images are unprotected: "+problem.Examples(stale),
			`Repair the job that runs "running report". If an environment no longer exists, run "running rm URL ENVIRONMENT".`))
	}
	if len(unconfirmed) > 0 {
		list = append(list, runningUnconfirmed.New(
			"Tags and digests are still kept, because their list has shrunk by half, has lost all digests, or is only one page, or because its reporter has lost a permission: "+problem.Examples(unconfirmed),
			`Check the input and the permissions of "running report". If the images no longer run, run "running confirm URL ENVIRONMENT".`))
	}

	var pushed, mirrored []running.Image
	for _, image := range l.All() {
		if s.host.mirroredRepository(ctx, "", image.Repository) == "" {
			pushed = append(pushed, image)
		} else {
			mirrored = append(mirrored, image)
		}
	}
	missing, err := l.FindMissing(ctx, pushed)
	if err != nil {
		return nil, err
	}
	list = append(list, describeMissing(missing)...)
	unavailable, err := s.host.unavailableMirroredImages(ctx, l, mirrored)
	if err != nil {
		return nil, err
	}
	if len(unavailable) > 0 {
		list = append(list, runningUnavailable.New("The cache cannot serve running images, so their containers cannot start on another node: "+problem.Examples(unavailable),
			`Deploy another image and report again. Alternatively, run "mirror unblock IMAGE" if a block is a mistake, or make the upstream registry serve the image again.`))
	}
	// Pull rules do not refuse mirrored images.
	refused, err := s.refusedRunningImages(ctx, pushed)
	if len(refused) > 0 {
		list = append(list, runningRefused.New("Pull rules refuse running images, so their containers cannot start on another node: "+problem.Examples(refused),
			`Run "check-access USER IMAGE" for the reason. Then sign or replace the image, or add an exception to the rule.`))
	}
	return list, err
}

// describeMissing returns the problems for running images that a client has to push.
func describeMissing(missing []running.Missing) (list []problem.Problem) {
	var restorable, lost, unknown []string
	for _, m := range missing {
		switch {
		case !m.Until.IsZero():
			restorable = append(restorable, fmt.Sprintf("%s (restorable until %s)", m.Image, m.Until.Format(time.RFC3339)))
		case m.Existed:
			lost = append(lost, m.Image)
		default:
			unknown = append(unknown, m.Image)
		}
	}
	if len(restorable) > 0 {
		list = append(list, runningDeleted.New("Running images were deleted, so their containers cannot start on another node: "+problem.Examples(restorable),
			`Run "undelete IMAGE" for each image before its restore period ends, or deploy another image and report again.`))
	}
	if len(lost) > 0 {
		list = append(list, runningLost.New("Running images are no longer in this registry, so their containers cannot start on another node: "+problem.Examples(lost),
			"Push each image again, for example from a node that has it. Alternatively, update or delete the workloads that name it, including old ReplicaSets and Jobs, and report again."))
	}
	if len(unknown) > 0 {
		list = append(list, runningUnknown.New("Environments report images that this registry has no record of: "+problem.Examples(unknown),
			"Push each image, or correct its name in the workload and report again."))
	}
	return list
}

// probeBudget limits how long one check starts requests to upstream registries. Successes are
// cached, so the next check continues with the remaining images.
const probeBudget = 5 * time.Second

// unavailableMirroredImages describes the images in list that the cache would fail to serve. It
// asks upstream only about images that have left the cache, because the nodes may pull any others
// from upstream directly.
func (h *host) unavailableMirroredImages(ctx context.Context, l *running.List, list []running.Image) (unavailable []string, err error) {
	var cache mirror.Prober = h.registries
	if h.proxy != nil {
		cache = h.proxy
	}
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

// countEnvironments returns the number of environments that run a tag or a manifest.
func (h *host) countEnvironments(ctx context.Context, repository, tag string, d digest.Digest) (int, error) {
	l, err := running.Read(ctx, h.store)
	if err != nil {
		return 0, err
	}
	environments, err := l.Affected(ctx, repository, []string{tag}, d)
	return len(environments), err
}

// refusedRunningImages returns a description of each image in list that a pull rule would refuse to
// serve, assuming that the client is not exempt from the rule. list holds images that clients have
// reported as running.
func (s *Server) refusedRunningImages(ctx context.Context, list []running.Image) (refused []string, err error) {
	rules := s.host.store.Rules()
	for _, image := range list {
		if len(rules.PullRules(image.Repository)) == 0 {
			continue
		}
		pull := pullrules.Pull{Repository: image.Repository}
		if strings.Contains(image.Reference, ":") {
			pull.Manifest, err = s.host.store.Manifest(ctx, image.Repository, digest.Digest(image.Reference))
		} else {
			pull.Tag = image.Reference
			pull.Manifest, err = s.host.store.Tagged(ctx, image.Repository, image.Reference)
		}
		if errors.Is(err, images.ErrManifestUnknown) || errors.Is(err, images.ErrTagUnknown) {
			continue
		}
		if err != nil {
			return nil, err
		}
		violations := s.host.pullRules.Check(ctx, pull)
		switch {
		case len(violations) == 0:
		case violations[0].Err != nil:
			return nil, violations[0].Err
		case violations[0].Blocks():
			refused = append(refused, fmt.Sprintf("%s (rule %q)", image, violations[0].Rule))
		}
	}
	return refused, nil
}
