package options

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/docker/docker-credential-helpers/client"
	"github.com/docker/docker-credential-helpers/credentials"

	"github.com/elliptics-registry/elliptics-registry/internal/base/ctxlock"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirror"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/mirrorcache"
)

// Proxy converts the proxy section to the options of package mirror.
func Proxy(s *config.Settings, log *slog.Logger) mirror.Options {
	c := s.Config
	p := c.Proxy
	opt := mirror.Options{
		URL: p.RemoteURL, Aliases: p.Aliases, CheckInterval: p.CheckEvery(), FollowDeletions: p.FollowDeletions,
		Connections: p.Connections, Private: s.ProxyPrivate().Match, TrustedRealms: p.TrustedRealms, ReadOnly: ReadOnly(c), Logger: log,
	}
	opt.Credentials, opt.RootCAs = proxyLogin(c).credentials(), proxyLogin(c).rootCAs
	return opt
}

// MirroredRegistries converts mirror.registries to the options of package mirror.
func MirroredRegistries(c *config.Config, space *mirrorcache.Cache, log *slog.Logger) []mirror.Registry {
	list := make([]mirror.Registry, 0, len(c.Mirror.Registries))
	for i := range c.Mirror.Registries {
		r := &c.Mirror.Registries[i]
		one := mirror.Registry{Options: mirror.Options{
			Name: r.Name, URL: r.Address(), CheckInterval: r.CheckEvery(), FollowDeletions: r.FollowDeletions, ReadOnly: ReadOnly(c), Space: space,
			Connections: r.Connections, Delay: r.Delay, MinLifetime: r.MinLifetime, Private: policy.Patterns(r.Private).Match, Logger: log.With("registry", r.Name),
		}}
		if len(r.Repositories) > 0 {
			one.Has = policy.Patterns(r.Repositories).Match
		}
		one.Credentials, one.RootCAs = mirrorLogin(c, i).credentials(), mirrorLogin(c, i).rootCAs
		list = append(list, one)
	}
	return list
}

const (
	// helperTimeout bounds how long a credential helper may run.
	helperTimeout = 30 * time.Second
	// helperRetryInterval limits how often the credential helper is rerun because the upstream
	// registry rejects its password. A rejected password is replaced only once it is this old.
	helperRetryInterval = 10 * time.Second
)

// credentialHelper runs a program that speaks the protocol of Docker's credential helpers.
type credentialHelper struct {
	key      string // the configuration key, for error messages
	command  string
	names    []string       // names of the upstream registry, tried in order
	lifetime *time.Duration // how long credentials are cached; nil means until they are rejected

	mu             ctxlock.Mutex // guards the fields below
	asked          time.Time     // when the helper last succeeded; zero if never
	user, password string
}

func newCredentialHelper(command string, names []string, lifetime *time.Duration) *credentialHelper {
	return &credentialHelper{key: "proxy.exec.command", command: command, names: names, lifetime: lifetime, mu: ctxlock.New()}
}

func (h *credentialHelper) get(ctx context.Context, refused bool) (user, password string, err error) {
	if err := h.mu.LockContext(ctx); err != nil {
		return "", "", fmt.Errorf("%s: %w", h.key, err)
	}
	defer h.mu.Unlock()
	age := time.Since(h.asked)
	if h.asked.IsZero() || h.lifetime != nil && age >= *h.lifetime || refused && age >= helperRetryInterval {
		ctx, cancel := context.WithTimeout(ctx, helperTimeout)
		defer cancel()
		found, err := h.ask(ctx)
		if err != nil {
			return "", "", fmt.Errorf("%s: %w", h.key, err)
		}
		h.user = found.Username
		h.password = found.Secret
		h.asked = time.Now()
	}
	return h.user, h.password, nil
}

// ask runs the helper with each of the upstream registry's names, and returns the first credentials
// that have a password. If the helper succeeds only with an empty password, ask returns those
// credentials, which mean that no login is needed. If the helper fails for every name, ask returns
// the first error.
func (h *credentialHelper) ask(ctx context.Context) (*credentials.Credentials, error) {
	var first error
	var empty *credentials.Credentials
	for _, name := range h.names {
		found, err := client.Get(func(args ...string) client.Program {
			cmd := exec.CommandContext(ctx, h.command, args...)
			cmd.WaitDelay = time.Second // Do not wait long for child processes that keep the helper's output open.
			cmd.Stderr = os.Stderr
			return &helperProgram{cmd}
		}, name)
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		switch {
		case err != nil:
			first = cmp.Or(first, err)
		case found.Secret != "":
			return found, nil
		default:
			empty = found
		}
	}
	if empty != nil {
		return empty, nil
	}
	return nil, first
}

// helperProgram adapts an exec.Cmd to client.Program, so that a context can cancel the helper.
type helperProgram struct{ *exec.Cmd }

func (p *helperProgram) Input(in io.Reader) { p.Stdin = in }

// Cache returns the size and age limits of the cache for the registries in the mirror section.
func Cache(c *config.Config) mirrorcache.Options {
	of := func(repository string) *config.MirroredRegistry {
		name, _, _ := strings.Cut(repository, "/")
		for i := range c.Mirror.Registries {
			if r := &c.Mirror.Registries[i]; r.Name == name {
				return r
			}
		}
		return nil
	}
	return mirrorcache.Options{
		Space:  int64(c.Mirror.Space),
		Listed: listedImages(c),
		Has: func(repository string) bool {
			r := of(repository)
			return r != nil && (len(r.Repositories) == 0 || policy.Patterns(r.Repositories).Match(strings.TrimPrefix(repository, r.Name+"/")))
		},
		Keep: func(repository string) time.Duration {
			if r := of(repository); r != nil {
				return r.Keep
			}
			return 0
		},
	}
}
