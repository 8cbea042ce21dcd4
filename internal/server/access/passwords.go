package access

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/fileversion"
	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/formats/credentials"
)

// Passwords is the Source for an htpasswd file, and reloads the file after each change. It must be
// the last Source in Options.Sources. Otherwise it would see the tokens that are meant for other
// sources, count them as wrong passwords, and rate-limit the client.
type Passwords struct {
	file     string
	log      *slog.Logger
	throttle *throttle

	mu    sync.Mutex
	of    fileversion.Version
	users credentials.Passwords
	names []string // the names at the start of all lines, if any line is invalid
}

// NewPasswords returns the Source for an htpasswd file. It fails if the file is not empty but has
// no valid line.
func NewPasswords(file string, log *slog.Logger) (*Passwords, error) {
	users, ignored, err := credentials.ReadPasswords(file)
	switch {
	case err != nil:
		return nil, err
	case len(users) == 0 && len(ignored) > 0:
		return nil, fmt.Errorf("%s has no user with a bcrypt password: %s", file, strings.TrimPrefix(ignored[0], file+": "))
	case len(users) == 0:
		log.Warn("auth.htpasswd.path: " + file + " has no users yet, so nobody can log in; add one with \"user add\"")
	}
	p := &Passwords{file: file, log: log, throttle: newThrottle(log)}
	_, err = p.current()
	return p, err
}

// current returns the users. It reads the file again if the file has changed.
func (p *Passwords) current() (credentials.Passwords, error) {
	version, err := fileversion.Of(p.file)
	if err != nil {
		return nil, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// The version precedes the read, so the next request notices a change during the read.
	if p.users == nil || !version.Equal(p.of) {
		users, ignored, err := credentials.ReadPasswords(p.file)
		if err != nil {
			return nil, err
		}
		for _, line := range ignored {
			p.log.Warn("auth.htpasswd.path: " + line)
		}
		var names []string
		if len(ignored) > 0 {
			if names, err = credentials.ReadNames(p.file); err != nil {
				return nil, err
			}
		}
		p.users, p.names, p.of = users, names, version
	}
	return p.users, nil
}

// Login implements Source.
func (p *Passwords) Login(ctx context.Context, user, password string) (Identity, error) {
	users, err := p.current()
	if err != nil {
		return Identity{}, err
	}
	return p.verify(ctx, user, password, users[user], credentialOf(user, users[user]))
}

// verify compares a password with a hash, which is nil for an unknown user.
func (p *Passwords) verify(ctx context.Context, user, password string, hash []byte, credential string) (Identity, error) {
	err := p.throttle.check(ctx, user, password, hash)
	switch {
	case err == nil:
		return Identity{User: policy.User{Name: user}, Credential: credential}, nil
	case hash != nil:
		return Identity{User: policy.User{Name: user}}, err
	case errors.Is(err, ErrRefused):
		err = ErrUnknown
	}
	return Identity{}, err
}

const passwordPrefix = "password:"

// credentialOf returns the Identity.Credential for a user with the given password hash. The result
// changes whenever the password changes. It does not help to guess the password, because it also
// depends on the hash's salt, which is secret.
func credentialOf(user string, hash []byte) string {
	s := sha256.Sum256([]byte(user + ":" + string(hash)))
	return passwordPrefix + hex.EncodeToString(s[:8])
}

// Credential returns the Identity.Credential of a user, which changes whenever the password
// changes. It returns ErrUnknown if there is no such user.
func (p *Passwords) Credential(user string) (string, error) {
	users, err := p.current()
	if err != nil {
		return "", err
	}
	hash, known := users[user]
	if !known {
		return "", ErrUnknown
	}
	return credentialOf(user, hash), nil
}

// debounceDelay is how long a file must be unchanged before it is assumed to be completely written.
const debounceDelay = time.Second

// Removed reports whether a user has been removed from the htpasswd file. since is a time at which
// the user is known to have existed. To avoid false alarms, a missing user does not count as
// removed in these cases:
//
//   - The file cannot be read, has no users, or has not been modified since that time. The registry
//     is then probably reading the wrong file.
//   - The file was modified less than debounceDelay ago, and may be only partly written.
//   - An invalid line begins with the user's name, so the line probably has a typo.
func (p *Passwords) Removed(user string, since time.Time) bool {
	users, err := p.current()
	if err != nil || len(users) == 0 || users[user] != nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.of.Modified().After(since) && time.Since(p.of.Modified()) >= debounceDelay && !slices.Contains(p.names, user)
}

// Check implements Source.
func (p *Passwords) Check(_ context.Context, id Identity) error {
	if id.Credential != "" && !strings.HasPrefix(id.Credential, passwordPrefix) {
		return ErrUnknown
	}
	users, err := p.current()
	if err != nil {
		return err
	}
	if id.Credential == "" {
		if _, known := users[id.Name]; !known {
			return ErrUnknown
		}
		return nil
	}
	if hash, known := users[id.Name]; !known || credentialOf(id.Name, hash) != id.Credential {
		return ErrRefused
	}
	return nil
}
