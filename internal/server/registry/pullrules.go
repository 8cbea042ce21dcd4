package registry

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/observe"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/supplychain/scanwait"
)

// newPullRules returns the checker that applies the rules in policy.pull. The cache needs it, so it
// is created first, and must not be used before the cache is open.
func (h *Registry) newPullRules(trust *signature.TrustStore) *pullrules.Checker {
	checker := pullrules.New(h.Images, pullrules.Options{Withheld: h.withholds, Mirrored: h.isMirrored, IsProxy: h.Settings.Config.Proxy.RemoteURL != ""})
	checker.Configure(h.Settings.Policy, trust)
	return checker
}

// isMirrored reports whether a stored repository belongs to the cache.
func (h *Registry) isMirrored(repository string) bool {
	if h.Mirrors == nil {
		return h.Proxy != nil
	}
	_, err := h.Mirrors.Mirrored(repository)
	return err == nil
}

// judge applies the pull rules to a client's pull, and returns the pull as it was judged.
func (h *Registry) judge(ctx context.Context, p pullrules.Pull) (pullrules.Pull, []pullrules.Violation) {
	switch {
	case h.Proxy != nil:
		return h.Proxy.CheckPull(ctx, p)
	case h.isMirrored(p.Repository):
		return h.Mirrors.CheckPull(ctx, p)
	}
	return p, h.PullRules.Check(ctx, p)
}

// withholds reports whether a newer copy of the registry has withdrawn an exception.
func (h *Registry) withholds(id string) bool { return h.Backup != nil && h.Backup.Withholds(id) }

// loadTrust reads the trusted keys and CAs, and logs the mistakes in their settings.
func loadTrust(s *config.Settings, log *slog.Logger) (*signature.TrustStore, error) {
	trust, mistakes, err := options.TrustStore(s.Config)
	for _, m := range mistakes {
		log.Warn(s.InFile(m).Error())
	}
	return trust, err
}

// checkPull returns the check that applies the pull rules.
func (h *Registry) checkPull(log *slog.Logger) func(*http.Request, api.Pull) error {
	checker := h.PullRules
	return func(r *http.Request, p api.Pull) error {
		if !checker.HasRules() {
			return nil
		}
		mayPush := p.Grant.Pusher && !h.isMirrored(p.Repository) // The cache refuses all pushes.
		// Do not apply pull rules to the reads that a client makes as part of a push, because a new
		// image cannot have a signature or a scan result yet. Such a client sends a HEAD request
		// for the manifest before the push, and may read the manifest back afterwards.
		if mayPush && (p.Grant.PushCheck || isReadBack(r, p)) {
			return nil
		}
		pull, violations := h.judge(r.Context(), pullrules.Pull{
			Repository: p.Repository, Tag: p.Tag, Manifest: p.Manifest,
			User:    policy.User{Name: p.Grant.User, Groups: p.Grant.Groups, Delegated: p.Grant.Delegated},
			MayPush: mayPush, MayScan: p.Grant.Scanner,
		})
		if err := r.Context().Err(); err != nil {
			return err
		}
		if len(violations) == 0 {
			checker.Record(pull, nil)
			return nil
		}
		v := violations[0]
		unscanned := pullrules.AwaitedScans(violations)
		hasQuorum := kv.StaleReadsOf(r.Context()).Used() == nil
		// Without a token's scopes, the HEAD of a push looks like that of a pull. A push goes on
		// after a 404, but not after a 403 or 503, and it must not wait for a scan.
		mayBeginPush := mayPush && r.Method == http.MethodHead && !p.Grant.HasScopes
		isFinal := v.Status == pullrules.Refused && len(unscanned) == 0 && hasQuorum
		if mayBeginPush && !isFinal {
			return nil
		}
		// Before refusing an anonymous client, ask it to log in with a WWW-Authenticate challenge.
		// Many clients send their credentials only after a challenge, and a pull from a public
		// repository normally triggers no challenge. Without this step, the registry would never
		// recognize scanners and other clients that are exempt from the rule.
		if challenge := h.Authorizer.Challenge(r, p.Repository); challenge != nil && p.MayChallenge && v.Refuses() {
			message := fmt.Sprintf("the pull rule %q does not accept this image: %s", v.Rule, v.Reason)
			if v.HasExempt {
				message = fmt.Sprintf("the pull rule %q serves this image only to exempt clients: %s", v.Rule, v.Reason)
			}
			return &api.Refusal{Status: http.StatusUnauthorized, Header: challenge, Message: message}
		}
		checker.Record(pull, violations)
		attrs := []any{"rule", v.Rule, "repository", p.Repository, "tag", p.Tag, "digest", p.Manifest.Digest, "user", p.Grant.User, "reason", v.Reason}
		if v.Err != nil {
			attrs = append(attrs, "error", v.Err)
		}
		if !v.Refuses() {
			log.Info("a pull rule would refuse this pull", attrs...)
			return nil
		}
		refuse := func() error {
			// Log the refusal, because containerd does not show the response's message to its user.
			log.Warn("a pull rule has refused a pull", attrs...)
			return pullRefusal(r.Context(), v)
		}
		if mayBeginPush {
			return hiddenManifest{refuse()}
		}
		if p.MayHold && len(unscanned) > 0 && hasQuorum {
			return h.holdForScan(r, pull.Repository, unscanned, refuse)
		}
		return refuse()
	}
}

// holdForScan makes a pull wait for the scans of some images. If it cannot, refuse answers it.
func (h *Registry) holdForScan(r *http.Request, repository string, unscanned []digest.Digest, refuse func() error) error {
	x := observe.FromContext(r.Context())
	if x == nil { // The time of the request's arrival is unknown.
		return refuse()
	}
	return &api.Hold{Wait: func() error {
		if h.ScanQueue.Hold(r.Context(), scanwait.Pull{Repository: repository, Unscanned: unscanned, Arrived: x.Began}) {
			return nil
		}
		if err := r.Context().Err(); err != nil {
			return err
		}
		return refuse()
	}}
}

// readBackPeriod is how long a user may read back a manifest after pushing it. Pull rules do not
// apply to such a read (see isReadBack).
const readBackPeriod = 10 * time.Minute

// isReadBack reports whether a client requests, by digest, a manifest that the same user has just
// pushed. "oras copy" does this before it copies the image's signature. Pull rules need not apply
// to such a request, because the client already has the manifest.
//
// A request counts as a read-back only if its Accept header names just the manifest's media type.
// Container runtimes list several types in that header, so their pulls stay subject to the rules
// even if they log in as the user who pushed.
func isReadBack(r *http.Request, p api.Pull) bool {
	m := p.Manifest
	isOwn := p.Grant.User != "" && m.By == images.Author(p.Grant.User) && time.Since(m.Pushed) < readBackPeriod
	return isOwn && p.Tag == "" && slices.Equal(r.Header.Values("Accept"), []string{m.MediaType})
}

// pullRefusal returns the error that a client gets when a pull rule refuses its pull. If the
// verdict may still change, the error is a 503, so that the client retries.
func pullRefusal(ctx context.Context, v pullrules.Violation) error {
	// If this cluster member has no quorum, the rule was checked against local data that may be out
	// of date. Another member may have the signature that the rule requires, so let the client
	// retry.
	if cause := kv.StaleReadsOf(ctx).Used(); cause != nil {
		return api.Unavailable(fmt.Sprintf("the pull rule %q cannot be checked: %v", v.Rule, cause), nil)
	}
	if v.Status == pullrules.Undecided {
		if x := observe.FromContext(ctx); x != nil {
			x.AwaitsVerdict = v.Err == nil
		}
		return api.Unavailable(fmt.Sprintf("the pull rule %q cannot accept this image yet: %s", v.Rule, v.Reason), nil)
	}
	if x := observe.FromContext(ctx); x != nil {
		x.PullRule = v.Rule
	}
	message := fmt.Sprintf("the pull rule %q refuses this image: %s", v.Rule, v.Reason)
	if v.HasApprovers {
		message += `; the image's page in the registry's web interface says who can approve an exception, there or with "elliptics-registry exception add"`
	}
	return &images.PolicyError{Rule: v.Rule, Message: message}
}
