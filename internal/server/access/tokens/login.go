package tokens

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

const (
	// cacheLifetime is how long a cached token is trusted. The time is limited because another
	// registry may have revoked the token.
	cacheLifetime = 5 * time.Second
	// maxCached limits the number of cached tokens.
	maxCached = 10_000
)

// robotPrefix starts the name of every robot. A robot exists as long as it has a token.
const robotPrefix = "robot:"

var robotName = regexp.MustCompile(`^robot:[A-Za-z0-9][A-Za-z0-9._/-]{0,99}$`)

// IsRobot reports whether a name is a valid robot name, such as robot:shop-ci. It is false for the
// robots of teams, whose tokens must never reach a follower.
func IsRobot(name string) bool { return robotName.MatchString(name) }

// IsAnyRobot is like IsRobot, but includes the robots of teams.
func IsAnyRobot(name string) bool { return IsRobot(name) || policy.IsTeamRobot(name) }

// Credential returns the string that identifies the token in access.Identity and in the audit log.
func (t *Token) Credential() string { return access.TokenPrefix + t.ID }

// Record returns the audit record of the token's creation or revocation.
func (t *Token) Record(action string) access.Record {
	return access.Record{Action: action, Credential: t.Credential(), For: t.For.Name, TokenName: t.Name}
}

// Login implements access.Source. The secret itself identifies the user, so the user name is
// ignored.
func (s *Store) Login(ctx context.Context, _, password string) (access.Identity, error) {
	// Basic authentication splits at the first colon, so the rest of a user name such as
	// robot:shop-ci ends up in the password. Remove that part from the password.
	secret := password[strings.LastIndexByte(password, ':')+1:]
	if !isSecret(secret) {
		return access.Identity{}, access.ErrUnknown
	}
	id, hash := hashOf(secret)
	return s.identity(ctx, id, hash)
}

// Check implements access.Source.
func (s *Store) Check(ctx context.Context, id access.Identity) error {
	if strings.HasPrefix(id.Credential, access.PersonPrefix) {
		return s.checkPerson(kv.ForCredentials(ctx), id)
	}
	token, ok := strings.CutPrefix(id.Credential, access.TokenPrefix)
	if !ok {
		return access.ErrUnknown
	}
	now, err := s.identity(ctx, token, "")
	if err == nil && now.Name != id.Name {
		err = fmt.Errorf("%w: token %s belongs to another user", access.ErrRefused, token)
	}
	return err
}

// Withhold makes the Store refuse each token or part of a team for which isRevoked reports that a
// newer copy of the registry has revoked it. It must be called before the first Login or Check.
func (s *Store) Withhold(isRevoked func(id string) bool) {
	s.withheld = isRevoked
	s.teams.Withhold(isRevoked)
}

// identity returns the owner of the token with the given ID, and fails if the token is no longer
// valid. hash is the hash of the secret that the client has sent, or "" if the secret was verified
// earlier.
func (s *Store) identity(ctx context.Context, id, hash string) (access.Identity, error) {
	refused := func(why string) (access.Identity, error) {
		return access.Identity{}, &access.ExplainedRefusal{Message: "token " + id + " " + why, Token: id}
	}
	c, err := s.readCached(kv.ForCredentials(ctx), id)
	if err != nil {
		return access.Identity{}, err
	}
	t := c.token
	if t == nil || hash != "" && subtle.ConstantTimeCompare([]byte(t.hash), []byte(hash)) == 0 {
		return refused("was revoked, expired more than a week ago, or belongs to another registry")
	}
	if s.withheld != nil && s.withheld(id) {
		return refused("was revoked according to the backup, which is newer than this registry")
	}
	why, err := s.whyInvalid(ctx, &t.Token)
	if err != nil {
		return access.Identity{}, err
	}
	if why != "" {
		if owner := t.For.Name; !t.Expires.IsZero() && !s.opt.Now().Before(t.Expires) && isReplacedManually(owner) {
			s.presented.Store(id, true)
		}
		if isReplacedManually(t.For.Name) {
			s.refused.Store(id, true)
		}
		s.revokeIfOwnerRemoved(ctx, id, t.For.Name, t.Created)
		return refused(why)
	}
	if !s.opt.ReadOnly {
		s.uses.Record(id, s.opt.Now(), s.opt.Logger)
	}
	return t.Identity(), nil
}

// Identity returns the identity of a client that logs in with the token.
func (t *Token) Identity() access.Identity {
	user := t.For
	user.Delegated = t.Creator == Manager
	return access.Identity{User: user, Limits: t.Limits, Credential: t.Credential(), Expires: t.Expires, FollowsSignIn: t.SignIn}
}

// whyInvalid returns why a stored token no longer works, or "" if it works.
func (s *Store) whyInvalid(ctx context.Context, t *Token) (string, error) {
	if !t.Expires.IsZero() && !s.opt.Now().Before(t.Expires) {
		remedy := "create a new one"
		if t.SignIn {
			remedy = "sign in again, or create a new one"
		}
		return "of " + t.For.Name + " expired at " + t.Expires.UTC().Format(time.RFC3339) + "; " + remedy, nil
	}
	if policy.IsTeamRobot(t.For.Name) {
		return s.whyRobotEnded(ctx, t)
	}
	if strings.HasPrefix(t.For.Name, robotPrefix) {
		return "", nil
	}
	err := s.opt.Check(ctx, access.Identity{User: t.For, Credential: t.OwnerCredential})
	if errors.Is(err, access.ErrUnknown) || errors.Is(err, access.ErrRefused) {
		return "belongs to " + t.For.Name + ", who was removed or has a new password", nil
	}
	return "", err
}

// revokeIfOwnerRemoved revokes a token whose owner was removed, so that a later user with the same
// name does not inherit it.
func (s *Store) revokeIfOwnerRemoved(ctx context.Context, id, user string, created time.Time) {
	if s.opt.ReadOnly || !s.opt.Removed(user, created) {
		return
	}
	// An account is never in the password file. Only its removal revokes its tokens, so that they
	// survive a failing storage, and a time without auth.accounts.
	if t, _ := s.read(ctx, id); t == nil || accounts.IsCredential(t.OwnerCredential) {
		return
	}
	if _, err := s.remove(ctx, id); err != nil {
		s.opt.Logger.Warn("cannot revoke the token of a removed user", "token", id, "user", user, "error", err)
		return
	}
	s.opt.Logger.Info("revoked the token of a removed user", "token", id, "user", user)
}

// RevokeOfAccount revokes the tokens of a removed account. It only tidies up, because these tokens
// no longer work, so it merely logs a failure.
func (s *Store) RevokeOfAccount(ctx context.Context, name string) {
	list, err := s.listAll(ctx, func(owner string) bool { return owner == name })
	for _, t := range list {
		if err == nil && accounts.IsCredential(t.OwnerCredential) {
			_, err = s.remove(ctx, t.ID)
		}
	}
	if err != nil {
		s.opt.Logger.Warn("cannot revoke the tokens of a removed account", "user", name, "error", err)
	}
}

// read reads a token from the storage. It returns nil if the token does not exist.
func (s *Store) read(ctx context.Context, id string) (*known, error) {
	rec, err := s.records.Read(ctx, tokenPrefix+id)
	if err != nil {
		return nil, err
	}
	if !committed(rec) {
		return nil, nil
	}
	t, err := parseToken(id, rec)
	if err != nil {
		return t, err
	}
	switch {
	case t.SignIn:
		err = s.addSignIn(ctx, &t.Token)
	case len(t.For.Groups) > 0: // Only an exchanged token has its own groups.
		err = s.narrowGroups(ctx, &t.Token, rec.Timestamp)
	}
	return t, err
}

// readUnlessRevoked is like read, but also consults the lists while a tombstone may be lost.
func (s *Store) readUnlessRevoked(ctx context.Context, id string) (*known, error) {
	isRevoked, err := db.HasLostTombstone(ctx, s.records, id)
	if err != nil {
		return nil, err
	}
	if isRevoked {
		return nil, nil
	}
	return s.read(ctx, id)
}

// cachedToken is a cache entry. It contains either a token or the fact that the token does not
// exist.
type cachedToken struct {
	token *known // nil: no such token
	at    time.Time
}

// readCached returns a token from the cache, and reads it again if the entry is older than
// cacheLifetime.
func (s *Store) readCached(ctx context.Context, id string) (*cachedToken, error) {
	if !isID(id) {
		return &cachedToken{}, nil
	}
	if c := s.cache.get(id, s.opt.Now()); c != nil {
		return c, nil
	}
	read := s.reading.DoChan(id, func() (any, error) {
		ctx, cancel := s.records.Detach(ctx) // Ignore cancellation, because other requests may share this read.
		defer cancel()
		c := &cachedToken{at: s.opt.Now()}
		var err error
		if c.token, err = s.readUnlessRevoked(ctx, id); err != nil {
			return nil, err
		}
		s.cache.put(id, c)
		return c, nil
	})
	select {
	case r := <-read:
		if r.Err != nil {
			return nil, r.Err
		}
		return r.Val.(*cachedToken), nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// cache holds recently read tokens. It also remembers IDs for which no token exists.
type cache struct {
	mu   sync.Mutex
	byID map[string]*cachedToken
}

func (c *cache) get(id string, now time.Time) *cachedToken {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.byID[id]; r != nil && now.Sub(r.at) < cacheLifetime {
		return r
	}
	return nil
}

func (c *cache) put(id string, r *cachedToken) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byID == nil || len(c.byID) >= maxCached {
		c.byID = make(map[string]*cachedToken) // Clear the cache. Every entry can be read again.
	}
	c.byID[id] = r
}

func (c *cache) invalidate(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byID, id)
}
