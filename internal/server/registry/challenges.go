package registry

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
)

var loginNeeded = problem.Define("mirror-login-needed", problem.Notice)

// challengeNoticeTTL is how long the notice stays after the last withheld challenge.
const challengeNoticeTTL = 24 * time.Hour

// WithheldChallenges counts the requests that the cache has answered with 404 instead of asking for
// a login. The zero value is ready to use.
type WithheldChallenges struct {
	mu    sync.Mutex
	count int
	last  time.Time
}

// counter returns the callback api.Options.ChallengeWithheld.
func (w *WithheldChallenges) counter(s *config.Settings) func() {
	if s.DistributionRoot != "" || s.Config.Mirror.Challenge || s.Config.Proxy.Challenge {
		return nil
	}
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.count++
		w.last = time.Now()
	}
}

// Notices reports the count since the start, unless the requests have stopped.
func (w *WithheldChallenges) Notices(context.Context) ([]problem.Problem, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.last) > challengeNoticeTTL {
		return nil, nil
	}
	return []problem.Problem{loginNeeded.New(
		fmt.Sprintf("Requests that got 404 because they had no login, so that containerd bypasses the cache: %d.", w.count),
		"Let anonymous pull the public repositories, or put an Authorization header into containerd's hosts.toml. "+
			"If the clients have a login for the cache, set mirror.challenge or proxy.challenge to true. Otherwise, this notice ends a day after the last such request.")}, nil
}
