package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/signature"
	"github.com/elliptics-registry/elliptics-registry/internal/images"
	"github.com/elliptics-registry/elliptics-registry/internal/images/pullrules"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/api"
	"github.com/elliptics-registry/elliptics-registry/internal/server/options"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// newPullRules returns the checker for policy.pull. served is the store that the API serves.
func newPullRules(s *config.Settings, trust *signature.TrustStore, store *images.Store, served api.ImageStore) *pullrules.Checker {
	var opt pullrules.Options
	if cache, ok := served.(interface{ Mirrored(string) (string, error) }); ok {
		opt.Mirrored = func(repository string) bool {
			_, err := cache.Mirrored(repository)
			return err == nil
		}
	}
	checker := pullrules.New(store, opt)
	checker.Configure(s.Policy, trust)
	return checker
}

// loadTrust reads the trusted keys and CAs, and logs the mistakes in their settings.
func loadTrust(s *config.Settings, log *slog.Logger) (*signature.TrustStore, error) {
	trust, mistakes, err := options.TrustStore(s.Config)
	for _, m := range mistakes {
		log.Warn(s.InFile(m).Error())
	}
	return trust, err
}

// checkPull returns the callback api.Options.CheckPull, which applies the pull rules.
func checkPull(checker *pullrules.Checker, authorizer *access.Authorizer, log *slog.Logger) func(*http.Request, api.Pull) error {
	return func(r *http.Request, p api.Pull) error {
		// A push comes before the signature and the scan, and begins with a HEAD request for the
		// manifest.
		if !checker.HasRules() || p.Grant.Pusher && (r.Method == http.MethodHead || isReadBack(r, p)) {
			return nil
		}
		violations := checker.Check(r.Context(), pullrules.Pull{
			Repository: p.Repository, Tag: p.Tag, Manifest: p.Manifest,
			User:    policy.User{Name: p.Grant.User, Groups: p.Grant.Groups, Delegated: p.Grant.Delegated},
			MayPush: p.Grant.Pusher, MayScan: p.Grant.Scanner,
		})
		if len(violations) == 0 || r.Context().Err() != nil {
			return r.Context().Err()
		}
		v := violations[0]
		// Many clients send their credentials only after a challenge. In a public repository,
		// scanners and exempt clients would otherwise never be recognized.
		if challenge := authorizer.Challenge(r, p.Repository); challenge != nil && v.Blocks() {
			message := fmt.Sprintf("the pull rule %q serves this image only to exempt clients: %s", v.Rule, v.Reason)
			return &api.Refusal{Status: http.StatusUnauthorized, Header: challenge, Message: message}
		}
		attrs := []any{"rule", v.Rule, "repository", p.Repository, "tag", p.Tag, "digest", p.Manifest.Digest, "user", p.Grant.User, "reason", v.Reason}
		if v.Err != nil {
			attrs = append(attrs, "error", v.Err)
		}
		if !v.Blocks() {
			log.Info("a pull rule would refuse this pull", attrs...)
			return nil
		}
		log.Warn("a pull rule has refused a pull", attrs...) // containerd does not show the response.
		return pullRefusal(r.Context(), v)
	}
}

// readBackPeriod is how long a client may read back a manifest that it has pushed.
const readBackPeriod = 10 * time.Minute

// isReadBack reports whether a client requests a manifest that it has just pushed, as "oras copy"
// does before it copies the signature. Such a response reveals nothing. A runtime that has the same
// login does not get it by accident, because runtimes accept several media types.
func isReadBack(r *http.Request, p api.Pull) bool {
	m := p.Manifest
	isOwn := p.Grant.User != "" && m.By == images.Author(p.Grant.User) && time.Since(m.Pushed) < readBackPeriod
	return isOwn && p.Tag == "" && slices.Equal(r.Header.Values("Accept"), []string{m.MediaType})
}

// pullRefusal returns the error for a client. It is temporary unless the verdict is certain.
func pullRefusal(ctx context.Context, v pullrules.Violation) error {
	if cause := kv.StaleReadsOf(ctx).Used(); cause != nil { // Another member may have the signature.
		return api.Unavailable(fmt.Sprintf("the pull rule %q cannot be checked: %v", v.Rule, cause), nil)
	}
	if v.Status == pullrules.Undecided {
		return api.Unavailable(fmt.Sprintf("the pull rule %q cannot accept this image yet: %s", v.Rule, v.Reason), nil)
	}
	return &images.PolicyError{Rule: v.Rule, Message: fmt.Sprintf("the pull rule %q refuses this image: %s", v.Rule, v.Reason)}
}
