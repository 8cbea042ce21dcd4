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
	For string `json:"for,omitempty"` // instead of robot: robot:NAME, or the user's own name
	// The robot that owns the token. By default, the user owns it.
	Robot string `json:"robot,omitempty" param:"blank"`
	Name  string `json:"name,omitempty" param:"blank"` // a label, such as laptop
	// Instead of days: a duration, such as 12h or 90d.
	Expires string `json:"expires,omitempty"` // a duration, such as 90d
	// The lifetime. The default is the maximum in policy.robots, or else no expiry.
	Days         json.Number `json:"days,omitempty" param:"blank" jsonschema:"minimum=1,maximum=3650"`
	Repositories []string    `json:"repositories,omitzero" param:"blank"` // restricts the token to these patterns, such as shop/**
	// Restricts the token to some of pull, push, delete, admin, scan, report, and audit.
	Actions []string `json:"actions,omitzero" param:"blank"`
}

// TokenRequest names a token.
type TokenRequest struct {
	// The ID of the token. In a rotation, that is the old token.
	ID string `json:"id" param:"required"`
}

// Token describes a token, without its secret.
//
// It describes a password that the registry has generated.
type Token struct {
	ID           string    `json:"id"`
	Name         string    `json:"name,omitempty"`         // such as "laptop"
	For          string    `json:"for"`                    // the user or robot that owns it
	Repositories []string  `json:"repositories,omitempty"` // absent if there is no restriction
	Actions      []string  `json:"actions,omitempty"`      // absent if there is no restriction
	Created      time.Time `json:"created,omitzero"`
	By           string    `json:"by,omitempty"` // the user who created it
	Expires      time.Time `json:"expires,omitzero"`
	Used         time.Time `json:"used,omitzero"` // the day of its last use
	// It is no longer valid. It is absent from a new token.
	Ended       bool `json:"ended,omitempty"`
	ExpiresSoon bool `json:"expires_soon,omitempty"` // it expires within 14 days
	// Says where it does not agree with the access rules.
	Warnings []string `json:"warnings,omitempty"`
}

// IsUnrestricted reports whether neither limits nor a team confine the token.
func (t Token) IsUnrestricted() bool {
	return len(t.Actions)+len(t.Repositories) == 0 && !policy.IsTeamRobot(t.For)
}

// NewToken describes a new token.
//
// It is a token with its secret, which cannot be retrieved later.
type NewToken struct {
	Token
	// The password. It cannot be retrieved later.
	Secret string `json:"secret"`
}

// RevokedToken describes a revoked token.
type RevokedToken struct {
	ID string `json:"id"`
}
