package people

import (
	"context"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/admin/ops"
	"github.com/elliptics-registry/elliptics-registry/internal/config"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access"
	"github.com/elliptics-registry/elliptics-registry/internal/server/access/tokens"
)

// Authorize refuses a new token, or completes it with its creator and its owner's credential.
type Authorize func(*tokens.Request) error

// LifetimeError is a sentence that explains why a requested lifetime is malformed.
type LifetimeError string

func (e LifetimeError) Error() string { return string(e) }

// ListTokens returns the tokens of the selected owners. If only some cannot be read, it returns the
// rest with the error.
func (o Operator) ListTokens(ctx context.Context, selected func(owner string) bool) ([]ops.Token, error) {
	stored, err := o.Tokens.ListOf(ctx, selected)
	list := make([]ops.Token, 0, len(stored))
	for _, t := range stored {
		list = append(list, o.describe(t))
	}
	return list, err
}

// CreateToken creates a token for request.For. It fails with a LifetimeError, or with
// tokens.ErrInvalid.
func (o Operator) CreateToken(ctx context.Context, request ops.CreateTokenRequest, authorize Authorize) (ops.NewToken, error) {
	lifetime, err := lifetimeOf(request)
	if err != nil {
		return ops.NewToken{}, err
	}
	wanted := tokens.Request{Name: request.Name, For: request.For, Repositories: request.Repositories, Actions: request.Actions}
	if lifetime > 0 {
		wanted.Expires = time.Now().Add(lifetime)
	}
	return o.issue(ctx, wanted, func(t *tokens.Request) error {
		if err := authorize(t); err != nil {
			return err
		}
		return t.CheckActions(o.Rules.Access)
	})
}

// lifetimeOf returns 0 if the request leaves the lifetime to the rules.
func lifetimeOf(request ops.CreateTokenRequest) (time.Duration, error) {
	switch {
	case request.Days != "" && request.Expires != "":
		return 0, LifetimeError(`The parameters "days" and "expires" cannot be combined.`)
	case request.Days != "":
		n, err := strconv.Atoi(string(request.Days))
		if err != nil || n < 1 || n > 3650 {
			return 0, LifetimeError("The token can last from 1 to 3650 days.")
		}
		return time.Duration(n) * 24 * time.Hour, nil
	case request.Expires != "":
		lifetime, ok := config.ParseDuration(request.Expires)
		if !ok || lifetime <= 0 {
			return 0, LifetimeError(`The parameter "expires" must be a duration, such as 90d or 12h.`)
		}
		return lifetime, nil
	}
	return 0, nil
}

// RotateToken creates a replacement for a token. It fails like tokens.Store.Replacement.
func (o Operator) RotateToken(ctx context.Context, request ops.TokenRequest, authorize Authorize) (ops.NewToken, error) {
	wanted, err := o.Tokens.Replacement(ctx, request.ID)
	if err != nil {
		return ops.NewToken{}, err
	}
	return o.issue(ctx, wanted, authorize)
}

func (o Operator) issue(ctx context.Context, wanted tokens.Request, authorize Authorize) (ops.NewToken, error) {
	if err := authorize(&wanted); err != nil {
		return ops.NewToken{}, err
	}
	t, err := wanted.Token(o.Rules.Access, time.Now())
	if err != nil {
		return ops.NewToken{}, err
	}
	t, secret, err := o.Tokens.Create(ctx, t)
	if err != nil {
		return ops.NewToken{}, err
	}
	o.Audit(t.Record(access.ActionTokenCreate))
	return ops.NewToken{Token: o.describe(t), Secret: secret}, nil
}

// RevokeToken revokes a token, or fails with tokens.ErrTokenUnknown.
func (o Operator) RevokeToken(ctx context.Context, idOrSecret string) (ops.Token, error) {
	t, err := o.Tokens.Revoke(ctx, idOrSecret)
	if err != nil {
		return ops.Token{}, err
	}
	o.Audit(t.Record(access.ActionTokenRevoke))
	t.Ended = true
	return o.describe(t), nil
}

func (o Operator) describe(t tokens.Token) ops.Token {
	v := ops.Token{
		ID: t.ID, Name: t.Name, For: t.For.Name, Created: t.Created, By: t.By,
		Expires: t.Expires, ExpiresSoon: t.ExpiresSoon(time.Now()), Used: t.Used, Ended: t.Ended,
	}
	if !t.Ended {
		v.Warnings = t.Warnings(o.Rules)
	}
	if t.Limits != nil {
		v.Repositories = t.Limits.Repositories
		for _, action := range t.Limits.Actions {
			v.Actions = append(v.Actions, string(action))
		}
	}
	return v
}
