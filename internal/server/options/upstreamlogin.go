package options

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/replication/remote"
)

// upstreamLogin holds the configured credentials and CAs for an upstream registry.
type upstreamLogin struct {
	config.Login
	section string // the configuration section, for error messages
	address string
	caFile  string
	realms  []string // see config.Proxy.TrustedRealms
	roots   []string // see config.ProxyTLS.RootCAs
}

// proxyLogin returns the upstream login that the configuration's "proxy" section defines.
func proxyLogin(c *config.Config) upstreamLogin {
	p := c.Proxy
	return upstreamLogin{p.Login, "proxy", p.RemoteURL, p.CA, p.TrustedRealms, p.TLS.RootCAs}
}

// mirrorLogin returns the login of entry i of mirror.registries.
func mirrorLogin(c *config.Config, i int) upstreamLogin {
	r := &c.Mirror.Registries[i]
	return upstreamLogin{Login: r.Login, section: fmt.Sprintf("mirror.registries[%d]", i), address: r.Address(), caFile: r.CA}
}

// followLogin returns the upstream login that entry i of the configuration's "follow" section
// defines.
func followLogin(c *config.Config, i int) upstreamLogin {
	f := &c.Follow[i]
	return upstreamLogin{Login: f.Login, section: fmt.Sprintf("follow[%d]", i), address: f.URL, caFile: f.CA}
}

// cacheLogins returns the logins for the upstream registries of the cache.
func cacheLogins(c *config.Config) []upstreamLogin {
	logins := []upstreamLogin{proxyLogin(c)}
	for i := range c.Mirror.Registries {
		logins = append(logins, mirrorLogin(c, i))
	}
	return logins
}

// upstreamLogins returns the logins for all upstream registries.
func upstreamLogins(c *config.Config) []upstreamLogin {
	logins := cacheLogins(c)
	for i := range c.Follow {
		logins = append(logins, followLogin(c, i))
	}
	return logins
}

// warn logs a warning if the login will probably fail, for example because the password file or the
// credential helper is missing. This is only a warning, because cached images can still be served,
// and the file or the helper may appear later.
func (l upstreamLogin) warn(log *slog.Logger) {
	if l.Exec != nil {
		if _, err := exec.LookPath(l.Exec.Command); err != nil {
			log.Warn(fmt.Sprintf("%s.exec.command: %v; install the credential helper, or give its full path", l.section, err))
		}
	}
	if l.PasswordFile == "" {
		return
	}
	_, password, err := l.read(context.Background(), false)
	if err != nil {
		log.Warn(err.Error())
	} else if mistake := credentials.PasswordMistake(password); mistake != "" {
		log.Warn(l.section + ".passwordfile: " + l.PasswordFile + " " + mistake)
	}
}

// credentials returns a function that provides the user name and password for the upstream
// registry, or nil if no login is configured.
func (l upstreamLogin) credentials() func(ctx context.Context, refused bool) (user, password string, err error) {
	switch {
	case l.Exec != nil:
		h := newCredentialHelper(l.Exec.Command, remote.LoginNames(l.address), l.Exec.Lifetime)
		h.key = l.section + ".exec.command"
		return h.get
	case l.PasswordFile != "":
		return l.read
	case l.Username != "" || l.Password != "":
		return func(context.Context, bool) (string, string, error) { return l.Username, l.Password, nil }
	}
	return nil
}

// read returns the user name and the password. It reads the password file on every call, so that a
// new password takes effect immediately.
func (l upstreamLogin) read(context.Context, bool) (user, password string, err error) {
	text, err := credentials.ReadText(l.PasswordFile)
	if err != nil {
		return "", "", fmt.Errorf("%s.passwordfile: %w", l.section, err)
	}
	return l.Username, strings.TrimRight(string(text), "\r\n"), nil
}

// rootCAs returns the CAs to trust, or nil for those of the system.
func (l upstreamLogin) rootCAs() (pool *x509.CertPool, err error) {
	if len(l.roots) > 0 {
		pool = x509.NewCertPool()
	}
	for _, file := range l.roots {
		if err := credentials.AddCertificates(pool, file); err != nil {
			return nil, fmt.Errorf("%s.tls.rootcas: %w", l.section, err)
		}
	}
	if l.caFile == "" {
		return pool, nil
	}
	if pool == nil {
		pool, err = x509.SystemCertPool()
	}
	if err == nil {
		err = credentials.AddCertificates(pool, l.caFile)
	}
	if err != nil {
		return nil, fmt.Errorf("%s.ca: %w", l.section, err)
	}
	return pool, nil
}

// CheckCAs returns an error if the CA certificates of an upstream registry cannot be read.
func CheckCAs(c *config.Config) error {
	for _, login := range upstreamLogins(c) {
		if _, err := login.rootCAs(); err != nil {
			return err
		}
	}
	return nil
}

// WarnAboutLogins logs a warning for each upstream login that will probably fail.
func WarnAboutLogins(c *config.Config, log *slog.Logger) {
	for _, login := range upstreamLogins(c) {
		login.warn(log)
	}
}

// TryCacheLogins logs in to each upstream registry of the cache that has a login, and returns a
// line with each result. timeout limits each attempt.
func TryCacheLogins(ctx context.Context, c *config.Config, timeout time.Duration) (lines []string) {
	for _, l := range cacheLogins(c) {
		if l.address == "" || l.credentials() == nil {
			continue
		}
		err := l.try(ctx, timeout)
		failed, isFailure := errors.AsType[*remote.Error](err)
		switch {
		case err == nil:
			lines = append(lines, fmt.Sprintf("%s: %s accepts the login", l.section, remote.Origin(l.address)))
		case isFailure && failed.IsDenied():
			lines = append(lines, fmt.Sprintf("warning: %s: the login was refused: %v; check the user name and the password", l.section, err))
		default:
			lines = append(lines, fmt.Sprintf("warning: %s: the login could not be checked: %v", l.section, err))
		}
	}
	return lines
}

func (l upstreamLogin) try(ctx context.Context, timeout time.Duration) error {
	pool, err := l.rootCAs()
	if err != nil {
		return err
	}
	up, err := remote.NewEndpoint(remote.EndpointOptions{URL: l.address, Credentials: l.credentials(), RootCAs: pool, TrustedRealms: l.realms})
	if err != nil {
		return err
	}
	defer up.Close()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return up.CheckLogin(ctx)
}
