package server

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
	"github.com/elliptics-registry/elliptics-registry/internal/images/mirror"
)

// upstreamLogin has the keys by which this registry logs in to one that it mirrors.
type upstreamLogin struct {
	section            string // of the configuration, for errors
	address            string
	username, password string
	passwordFile       string
	exec               *struct {
		Command  string
		Lifetime *time.Duration
	}
}

// credentials returns what mirror.Options wants; nil: there is no login.
func (l upstreamLogin) credentials() func(ctx context.Context, refused bool) (user, password string, err error) {
	switch {
	case l.exec != nil:
		h := newCredentialHelper(l.exec.Command, mirror.LoginNames(l.address), l.exec.Lifetime)
		h.key = l.section + ".exec.command"
		return h.get
	case l.passwordFile != "":
		return l.read
	case l.username != "" || l.password != "":
		return func(context.Context, bool) (string, string, error) { return l.username, l.password, nil }
	}
	return nil
}

// read reads the file for each request, so that a new password takes effect immediately.
func (l upstreamLogin) read(context.Context, bool) (user, password string, err error) {
	text, err := credentials.ReadText(l.passwordFile)
	if err != nil {
		return "", "", fmt.Errorf("%s.passwordfile: %w", l.section, err)
	}
	return l.username, strings.TrimRight(string(text), "\n"), nil
}
