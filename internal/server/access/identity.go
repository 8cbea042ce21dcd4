package access

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/accounts"
)

// Identity is an authenticated client; the zero value is an anonymous one.
type Identity struct {
	policy.User
	// Limits restrict the client further than the access rules do, for example to the repositories
	// of a token. If Limits is nil, only the rules apply.
	Limits *Limits
	// Credential identifies the password or token that was used to log in, without revealing it.
	// Source.Check uses it to detect a revocation, and the audit log records it. It is "" if the
	// login cannot be revoked.
	Credential string
	// Expires is when the identity expires, even if its credential is still valid. The zero value
	// means never.
	Expires time.Time
	// GroupsProblem explains why some or all of the user's groups are unknown. It is empty if there
	// is no such problem.
	GroupsProblem string
	// FollowsSignIn is true if the groups are those of the user's latest sign-in with an issuer.
	// Sessions and bearer tokens then omit the groups, and each request gets them from SignIns.
	FollowsSignIn bool
}

// ByPassword reports whether the client has logged in with the password of a user or an account.
func (id Identity) ByPassword() bool {
	return strings.HasPrefix(id.Credential, passwordPrefix) || accounts.IsCredential(id.Credential)
}

// TokenPrefix precedes the token's ID in the Identity.Credential of a client that has logged in
// with a robot token or a personal token.
const TokenPrefix = "token:"

// TokenID returns the ID of the token that an Identity.Credential names, or "" for other logins.
func TokenID(credential string) string {
	if id, ok := strings.CutPrefix(credential, TokenPrefix); ok {
		return id
	}
	return ""
}

// PersonPrefix is the prefix of the Identity.Credential of a user who has signed in with an OIDC
// issuer.
const PersonPrefix = "person:"

// PersonOf returns the Identity.Credential of a user who has signed in with an OIDC issuer. The
// result is derived from the issuer and the subject claim, rather than from the user name. An
// issuer may give a user name to another person later, but it never reuses a subject.
func PersonOf(issuer, subject string) string {
	sum := sha256.Sum256([]byte(issuer + "\x00" + subject))
	return PersonPrefix + hex.EncodeToString(sum[:16])
}

// Limits restrict a token to certain repositories and actions.
type Limits struct {
	Repositories policy.Patterns // the permitted repositories; empty permits all
	Actions      []policy.Action // the permitted actions; empty permits all
}

// Allow reports whether an action is within the limits. A nil *Limits allows everything.
func (l *Limits) Allow(repository string, action policy.Action) bool {
	if l == nil {
		return true
	}
	hasAction := len(l.Actions) == 0 || slices.ContainsFunc(l.Actions, func(a policy.Action) bool { return a.Includes(action) })
	isListed := !action.IsGlobal() && l.Repositories.Match(repository)
	return hasAction && (len(l.Repositories) == 0 || isListed)
}

var (
	// ErrUnknown is returned by a Source for a kind of login that the Source does not handle. The
	// next Source is then tried.
	ErrUnknown = errors.New("no such login")
	// ErrRefused is returned by a Source for a wrong, expired, or revoked login, wrapped with a
	// reason for the log. No other Source is tried after this error. Any error other than
	// ErrUnknown and ErrRefused means that the Source cannot check the login at the moment.
	ErrRefused = errors.New("wrong user or password")
)

// ExplainedRefusal is an ErrRefused with a message that may be sent to the client. It is never used
// for a wrong password, because the response must not reveal which users exist.
type ExplainedRefusal struct {
	Message string // for the client
	Detail  string // only for the logs; may be ""
	Token   string // the ID of the refused token, for the audit log; may be ""
}

func (e *ExplainedRefusal) Error() string {
	if e.Detail == "" {
		return e.Message
	}
	return e.Message + ": " + e.Detail
}

// Is reports whether target is ErrRefused.
func (e *ExplainedRefusal) Is(target error) bool { return target == ErrRefused }

// GenuineRefusal is the refusal of credentials that provably belong to a user.
type GenuineRefusal struct {
	User string
	Err  error // matches ErrRefused
}

func (e *GenuineRefusal) Error() string { return e.Err.Error() }

// Unwrap returns Err.
func (e *GenuineRefusal) Unwrap() error { return e.Err }

// Source checks one kind of login. Its methods are safe for concurrent use, and fast for logins
// that they have checked before.
type Source interface {
	// Login checks a password and returns the user's identity. If the password is a token that
	// itself identifies its user, any user name is accepted.
	Login(ctx context.Context, user, password string) (Identity, error)
	// Check returns an error unless an identity is still valid: its user exists, and its credential
	// was not revoked. The identity may come from a call of Login in another registry process that
	// shares the storage. If id.Credential is empty, Check only verifies that the user exists.
	Check(ctx context.Context, id Identity) error
}
