package ops

import (
	"encoding/json"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/config/policy"
)

// These are the operations on tokens.
var (
	CreateToken = Op[CreateTokenRequest, NewToken]{"tokens/create"}
	RotateToken = Op[TokenRequest, NewToken]{"tokens/rotate"}
	RevokeToken = Op[TokenRequest, RevokedToken]{"tokens/revoke"}
)

// CreateTokenRequest describes a new token. By default, the token belongs to the login, has no
// restrictions, and lasts as long as the rules allow.
type CreateTokenRequest struct {
	For          string      `json:"for,omitempty"`
	Robot        string      `json:"robot,omitempty" param:"blank"` // instead of For, without "robot:"
	Name         string      `json:"name,omitempty" param:"blank"`
	Expires      string      `json:"expires,omitempty"`            // a duration, such as 90d
	Days         json.Number `json:"days,omitempty" param:"blank"` // instead of Expires
	Repositories []string    `json:"repositories,omitzero" param:"blank"`
	Actions      []string    `json:"actions,omitzero" param:"blank"`
}

// TokenRequest names a token.
type TokenRequest struct {
	ID string `json:"id" param:"required"`
}

// Token describes a password that the registry has generated.
type Token struct {
	ID           string    `json:"id"`
	Name         string    `json:"name,omitempty"` // such as "laptop"
	For          string    `json:"for"`
	Repositories []string  `json:"repositories,omitempty"` // empty means no restriction
	Actions      []string  `json:"actions,omitempty"`      // empty means no restriction
	Created      time.Time `json:"created,omitzero"`
	By           string    `json:"by,omitempty"` // the creator
	Expires      time.Time `json:"expires,omitzero"`
	Used         time.Time `json:"used,omitzero"` // the day of its last use
	Ended        bool      `json:"ended,omitempty"`
	ExpiresSoon  bool      `json:"expires_soon,omitempty"` // the token expires within 14 days
	// Warnings describe mismatches between the token and the access rules, such as a permission
	// that no rule gives to the token's owner.
	Warnings []string `json:"warnings,omitempty"`
}

// IsUnrestricted reports whether neither limits nor a team confine the token.
func (t Token) IsUnrestricted() bool {
	return len(t.Actions)+len(t.Repositories) == 0 && !policy.IsTeamRobot(t.For)
}

// NewToken is a token with its secret, which cannot be retrieved later.
type NewToken struct {
	Token
	Secret string `json:"secret"`
}

// RevokedToken is the result of RevokeToken.
type RevokedToken struct {
	ID string `json:"id"`
}
